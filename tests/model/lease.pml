/* A Spin model of the leader election in crates/chisme-proto/src/leases. Check it with `run`.

   A slot holds one candidacy at a time, so at most SLOTS candidacies run at once. A restart creates
   a candidacy with a new name and no memory, whose vote counts separately. There is no member list:
   a candidate may ask any voter. Two slots campaign. Messages can be delayed arbitrarily or lost.
   Time advances in ticks. A leader's work can outlive its candidacy, as when an agent crashes.

   With -DLONG_LEASE, each candidacy has one of two leases, and a restart may change it. A shorter
   lease is safe under any one of these conditions:
   -DPAUSE     the operator waits for the difference before starting the new candidate
   -DCANARY    only one slot ever has the long lease
   -DGOSSIP    the old candidate's work has stopped, and the new one knows the others' leases

   With -DEXCESS, one slot too many runs, and both candidates prove that before it votes. It may
   exit, which each candidate learns in its own time. No candidacy restarts.

   By default, the model checks that two leaders never work at once. With -DTERMS, it also checks
   that terms increase. Each MUTANT_ macro removes one rule, and must make the check fail. */

#ifndef BOUND
#define BOUND 3
#endif
#ifndef LEASE
#define LEASE 3
#endif
#ifndef LONG_LEASE
#define LONG_LEASE LEASE
#endif
/* How many ticks a voter's clock may gain during one lease. */
#ifndef DRIFT
#define DRIFT 1
#endif
/* The maximum wall-clock skew, in ticks. */
#ifndef SKEW
#define SKEW 0
#endif

#if defined(MUTANT_BOUND_EXCEEDED) || defined(EXCESS)
#define SLOTS (BOUND + 1)
#else
#define SLOTS BOUND
#endif

#ifdef MUTANT_HALF_IS_A_MAJORITY
#define MAJORITY(c) (BOUND / 2)
#elif defined(EXCESS)
#define MAJORITY(c) ((BOUND + has_proved_excess[c]) / 2 + 1)
#else
#define MAJORITY(c) (BOUND / 2 + 1)
#endif

#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))

/* How long a vote is valid, including the time that the leader needs to stop working. */
#ifdef MUTANT_NO_DRIFT_MARGIN
#define VOTE_LIFETIME(length) (length)
#else
#define VOTE_LIFETIME(length) ((length) - DRIFT)
#endif

/* How long the work goes on after its term. Only the difference between two leases matters. */
#define STOP_TIME(length) ((length) - LEASE)

/* The minimum time that a new candidacy waits before voting. */
#if defined(MUTANT_NO_WAIT)
#define FIRST_WAIT(length) 0
#elif defined(MUTANT_SHORT_WAIT)
#define FIRST_WAIT(length) (VOTE_LIFETIME(length) - 1)
#else
#define FIRST_WAIT(length) ((length) - DRIFT)
#endif

#ifndef CAMPAIGN_TIME
#define CAMPAIGN_TIME VOTE_LIFETIME(LEASE)
#endif

/* Terms derive from the wall clock, so bound the clock to keep the state space finite. */
#define LAST_TICK 4
#define CANDIDATES 2
#define NOBODY CANDIDATES

/* Per-voter state. A new voter starts with a promise to NOBODY. Timers hold the remaining ticks. */
byte lease[SLOTS] = LEASE;
byte holder[SLOTS] = NOBODY;
byte promise_left[SLOTS];
bool is_release_under_way[SLOTS];

/* Per-candidate state. */
byte request_left[CANDIDATES];
byte granted_by[CANDIDATES]; /* bitmap of slots whose current voter granted the request */
byte votes[CANDIDATES];
byte shortest_vote[CANDIDATES];
byte work_left[CANDIDATES];

/* The work of candidacies that have ended. */
byte orphan_work_left;

#ifdef EXCESS
#define EXTRA_VOTE (1 << BOUND)
bool has_proved_excess[CANDIDATES];
bool does_extra_vote;
bool has_extra_exited;
#endif

#ifdef TERMS
byte now = 1;
byte last_leader_term;
byte term[CANDIDATES];
bool is_elected[CANDIDATES];
byte highest_term[SLOTS];
#endif

byte i;

inline forget_request(c) {
    request_left[c] = 0;
    granted_by[c] = 0;
    shortest_vote[c] = 0;
    votes[c] = 0
}

inline request_votes(c) {
    forget_request(c);
    shortest_vote[c] = lease[c];
    request_left[c] = VOTE_LIFETIME(lease[c])
}

#define REQUEST_AGE(c) (VOTE_LIFETIME(lease[c]) - request_left[c])

#if defined(MUTANT_VOTE_COUNTS_FROM_ANSWER)
#define VOTES_LEFT(c) VOTE_LIFETIME(shortest_vote[c])
#elif defined(MUTANT_HOLDER_COUNTS_ITS_OWN_LEASE)
#define VOTES_LEFT(c) request_left[c]
#else
#define VOTES_LEFT(c) (VOTE_LIFETIME(shortest_vote[c]) - REQUEST_AGE(c))
#endif

#ifdef MUTANT_STOP_TIME_OF_THE_VOTE
#define TERM_LEFT(c) (VOTES_LEFT(c) - STOP_TIME(shortest_vote[c]))
#else
#define TERM_LEFT(c) (VOTES_LEFT(c) - STOP_TIME(lease[c]))
#endif

#define HAS_MAJORITY(c) (votes[c] >= MAJORITY(c) && TERM_LEFT(c) > 0)

inline lead(c) {
    work_left[c] = MAX(work_left[c], TERM_LEFT(c) + STOP_TIME(lease[c]));
    forget_request(c);
    assert(work_left[1 - c] == 0 && orphan_work_left == 0)
}

inline resign(c) {
    forget_request(c);
    work_left[c] = 0;
#ifdef TERMS
    term[c] = 0;
    is_elected[c] = false;
#endif
    for (i : 0 .. SLOTS - 1) {
        is_release_under_way[i] = is_release_under_way[i] || holder[i] == c
    };
    i = 0
}

/* Ends the candidacy, but not its work. Its promises expire by themselves. */
inline abandon(c) {
    orphan_work_left = MAX(orphan_work_left, work_left[c]);
#ifndef MUTANT_CLOSED_CONNECTION_RELEASES
    for (i : 0 .. SLOTS - 1) {
        holder[i] = (holder[i] == c -> NOBODY : holder[i])
    };
#endif
    resign(c)
}

#ifdef MUTANT_RELEASE_WAITS_FOR_THE_VOTERS_STOP_TIME
#define RELEASE_DELAY(c, v) STOP_TIME(lease[v])
#else
#define RELEASE_DELAY(c, v) STOP_TIME(lease[c])
#endif

/* Ends the candidacy, and tells the voters that the work is stopping. The release arrives at once,
   which is the worst case. */
inline leave(c) {
    work_left[c] = MIN(work_left[c], STOP_TIME(lease[c]));
    for (i : 0 .. SLOTS - 1) {
        if
        :: holder[i] == c -> promise_left[i] = MIN(promise_left[i], RELEASE_DELAY(c, i))
        :: else
        fi
    };
    abandon(c)
}

inline end_promise(v) {
    holder[v] = NOBODY;
    promise_left[v] = 0;
    is_release_under_way[v] = false
}

#ifdef MUTANT_SILENCE_ENDS_THE_EXCESS
#define SEEMS_TO_HAVE_EXITED true
#else
#define SEEMS_TO_HAVE_EXITED has_extra_exited
#endif

inline end_excess(c) {
    has_proved_excess[c] = false;
#ifndef MUTANT_VOTE_OUTLASTS_THE_EXCESS
    votes[c] = votes[c] - (granted_by[c] & EXTRA_VOTE -> 1 : 0);
    granted_by[c] = granted_by[c] & ~EXTRA_VOTE
#endif
}

#define C _pid

active [CANDIDATES] proctype candidate() {
end: do
#ifdef TERMS
    :: atomic { term[C] == 0 ->
#ifdef MUTANT_TERM_WITHOUT_CLOCK
        if :: term[C] = 1 :: term[C] = 2 fi;
#else
        if :: term[C] = now :: term[C] = now + SKEW fi;
#endif
        request_votes(C) }
    :: d_step { !is_elected[C] && HAS_MAJORITY(C) && REQUEST_AGE(C) < CAMPAIGN_TIME ->
        assert(term[C] > last_leader_term);
        last_leader_term = term[C];
        is_elected[C] = true;
        lead(C) }
    :: d_step { is_elected[C] && work_left[C] > 0 -> request_votes(C) }
    :: d_step { is_elected[C] && work_left[C] > 0 && HAS_MAJORITY(C) -> lead(C) }
#else
    :: d_step { request_votes(C) }
    :: d_step { HAS_MAJORITY(C) -> lead(C) }
#endif
#ifdef EXCESS
    :: d_step { !has_extra_exited -> has_proved_excess[C] = true }
    :: d_step { has_proved_excess[C] && SEEMS_TO_HAVE_EXITED -> end_excess(C) }
#endif
    :: d_step { resign(C) }
    od
}

#define V (_pid - CANDIDATES)

#ifdef EXCESS
#define IS_VOTING (V < BOUND || does_extra_vote && !has_extra_exited)
#else
#define IS_VOTING true
#endif

#define IS_ASKED_BY(c) (IS_VOTING && request_left[c] > 0 && votes[c] < MAJORITY(c) && !(granted_by[c] & 1 << V))

#ifdef MUTANT_VOTES_FOR_ALL
#define IS_FREE_FOR(c) true
#else
#define IS_FREE_FOR(c) (promise_left[V] == 0 || holder[V] == c)
#endif

#if defined(TERMS) && !defined(MUTANT_ANY_TERM_IS_ELECTED)
#define ACCEPTS_TERM_OF(c) (is_elected[c] || term[c] > highest_term[V])
#else
#define ACCEPTS_TERM_OF(c) true
#endif

inline grant(c) {
    promise_left[V] = MIN(lease[c], lease[V]);
    shortest_vote[c] = MIN(shortest_vote[c], promise_left[V]);
    if :: skip :: promise_left[V] = promise_left[V] - DRIFT fi;
    holder[V] = c;
#ifndef MUTANT_RELEASE_WITHOUT_TERM
    /* Ignore any release still in flight, because it names an earlier term. */
    is_release_under_way[V] = false;
#endif
#ifdef TERMS
    highest_term[V] = (term[c] > highest_term[V] -> term[c] : highest_term[V]);
#endif
    granted_by[c] = granted_by[c] | 1 << V;
    votes[c]++
}

#ifdef CANARY
#define MAY_HAVE_LONG_LEASE (V == 0)
#else
#define MAY_HAVE_LONG_LEASE true
#endif

inline restart(new_lease) {
    if
#ifdef GOSSIP
    :: V < CANDIDATES -> resign(V); abandon(V)
#else
    :: V < CANDIDATES -> abandon(V)
    :: V < CANDIDATES -> leave(V)
#endif
    :: else
    fi;
    granted_by[0] = granted_by[0] & ~(1 << V);
    granted_by[1] = granted_by[1] & ~(1 << V);
#ifdef TERMS
    highest_term[V] = 0;
#endif
    end_promise(V);
    promise_left[V] = FIRST_WAIT(new_lease);
#ifdef PAUSE
    promise_left[V] = MAX(promise_left[V], FIRST_WAIT(lease[V]));
#endif
    lease[V] = new_lease;
#ifdef GOSSIP
    promise_left[V] = MAX(promise_left[V], FIRST_WAIT(MAX(lease[0], lease[1])))
#endif
}

/* During the operator's pause, the slot has no candidate that could restart. */
#ifdef PAUSE
#define IS_PAUSING (promise_left[V] > lease[V])
#else
#define IS_PAUSING false
#endif

active [SLOTS] proctype voter() {
end: do
    :: atomic { IS_ASKED_BY(0) && IS_FREE_FOR(0) && ACCEPTS_TERM_OF(0) -> grant(0) }
    :: atomic { IS_ASKED_BY(1) && IS_FREE_FOR(1) && ACCEPTS_TERM_OF(1) -> grant(1) }
    :: d_step { is_release_under_way[V] -> end_promise(V) }
#ifdef MUTANT_TRUSTS_FAILURE_DETECTOR
    /* The detector can be wrong at any time: a firewall reject looks like a process exit. */
    :: d_step { holder[V] != NOBODY -> end_promise(V) }
#endif
#ifdef EXCESS
    :: d_step { V == BOUND && has_proved_excess[0] && has_proved_excess[1] -> does_extra_vote = true }
    :: d_step { V == BOUND -> has_extra_exited = true }
#else
    :: atomic { !IS_PAUSING -> restart(LEASE) }
    :: atomic { LONG_LEASE > LEASE && MAY_HAVE_LONG_LEASE -> restart(LONG_LEASE) }
#endif
    od
}

active proctype time() {
end: do
    :: d_step {
#ifdef TERMS
        now < LAST_TICK -> now++;
#endif
        for (i : 0 .. SLOTS - 1) {
            if :: promise_left[i] > 1 -> promise_left[i]-- :: else -> end_promise(i) fi
        };
        for (i : 0 .. CANDIDATES - 1) {
            if :: request_left[i] > 1 -> request_left[i]-- :: else -> forget_request(i) fi;
            work_left[i] = (work_left[i] > 0 -> work_left[i] - 1 : 0)
        };
        orphan_work_left = (orphan_work_left > 0 -> orphan_work_left - 1 : 0);
        i = 0 }
    od
}
