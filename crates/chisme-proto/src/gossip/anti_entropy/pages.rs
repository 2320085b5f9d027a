//! Sends and answers anti-entropy pages, which list the members in a set of buckets.
//!
//! A page lists every member in its hash range, so the receiver can reply with any that
//! the sender is missing. The sender transmits a window of pages, then waits to be asked for more.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::{AntiEntropy, PAGE_RATE_PER_ADDRESS};
use crate::MemberState;
use crate::context::{Action, Context, MtuSignal, Timer};
use crate::membership::Entry;
use crate::membership::readiness::Evidence;
use crate::types::{BucketSet, Id, Index, NameHash, Progress, Status};
use crate::wire::envelope::{MAX_BODY, MIN_DATAGRAM};
use crate::wire::{Body, MIN_UPDATE_LEN, SyncBody, SyncPage, SyncRow, encoded_len, pack};

/// How many pages are sent before the receiver has to ask for more.
const PAGE_WINDOW: usize = 16;

/// The maximum number of rows in a page.
const MAX_PAGE_ROWS: usize = MAX_BODY / MIN_UPDATE_LEN;

/// An upper bound on the page header length, excluding the bucket set: the kind, `above`, `up_to`,
/// a flag and some slack.
const PAGE_HEADER_LEN: usize = 1 + 17 + 16 + 1 + 3;

/// A member's request for pages.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageRequest {
    pub(super) to: Id,
    pub(super) addr: SocketAddr,
    pub(super) buckets: BucketSet,
    /// The maximum datagram size that the requester accepts.
    pub(super) longest: u16,
}

/// A request for more pages, deferred by the rate limit.
#[derive(Debug)]
pub(super) struct Postponed {
    request: PageRequest,
    above: NameHash,
}

/// The maximum number of deferred page requests. Further requests are dropped, and their senders
/// retry in the next round.
pub(super) const MAX_POSTPONED: usize = 64;

/// The time that the per-address rate limit takes to refill one window of pages.
const PAGE_RESUME_DELAY: Duration =
    Duration::from_millis(1_000 * PAGE_WINDOW as u64 / PAGE_RATE_PER_ADDRESS.per_second as u64);

impl AntiEntropy {
    /// Sends up to one window of pages, starting after the name hash `above`. If the peer hits its
    /// rate limit mid-exchange, the request is deferred.
    pub(super) fn serve_pages(
        &mut self,
        request: PageRequest,
        mut above: Option<NameHash>,
        cx: &mut Context<'_>,
    ) {
        let PageRequest { to, addr, .. } = request;
        // Check the rate limit before doing any work for the request.
        if !self.pages.allow(addr, cx.now) {
            cx.counters.sync_limited += 1;
            if let Some(above) = above {
                self.postpone(Postponed { request, above }, cx);
            }
            return;
        }
        for n in 1..=PAGE_WINDOW {
            let mut page = page_after(above, &request, cx);
            let up_to = page.up_to;
            let sends_another =
                n < PAGE_WINDOW && page.waits_for_request && self.pages.allow(addr, cx.now);
            page.waits_for_request &= !sends_another;
            send_page(to, SyncBody::Page(page), cx);
            if !sends_another {
                return;
            }
            above = Some(up_to);
        }
    }

    fn postpone(&mut self, postponed: Postponed, cx: &mut Context<'_>) {
        let index = postponed.request.to.index;
        if self.postponed.len() < MAX_POSTPONED && !self.postponed.contains_key(&index) {
            self.postponed.insert(index, postponed);
            cx.timers.set(Timer::Pages(index), cx.now + PAGE_RESUME_DELAY);
        }
    }

    /// Resumes a deferred page request.
    pub(crate) fn pages_due(&mut self, index: Index, cx: &mut Context<'_>) {
        let Some(Postponed { request, above }) = self.postponed.remove(&index) else { return };
        if cx.members.get(&request.to).is_some_and(Entry::is_up) {
            self.serve_pages(request, Some(above), cx);
        }
    }

    /// Answers a `Query` with the first page of its bucket, and the members that a user has removed
    /// from that bucket.
    pub(super) fn answer_query(&mut self, request: PageRequest, cx: &mut Context<'_>) {
        if !self.pages.allow(request.addr, cx.now) {
            cx.counters.sync_limited += 1;
            return;
        }
        send_rows(request.to, &forgotten(request.buckets, cx), cx);
        send_page(request.to, SyncBody::QueryPage(page_after(None, &request, cx)), cx);
    }

    /// Sends the rows that a peer has lacked or got wrong, if there are any.
    pub(super) fn send_corrections(
        &mut self,
        rows: &[SyncRow],
        to: Id,
        addr: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        if !rows.is_empty() && self.pages.allow(addr, cx.now) {
            send_rows(to, rows, cx);
        }
    }

    /// Answers a page after its rows have been applied. `downs` are its [`contested`] members.
    pub(super) fn answer_page(
        &mut self,
        page: &SyncPage,
        downs: &[SyncRow],
        from: Id,
        addr: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        self.send_corrections(downs, from, addr, cx);
        self.send_corrections(&lacking(page, cx), from, addr, cx);
        if page.waits_for_request {
            let longest = u16::try_from(cx.local.mtu).unwrap_or(u16::MAX);
            let next = SyncBody::Next { buckets: page.buckets, above: page.up_to, longest };
            cx.send_to(from, Body::Sync(next));
        }
    }

    /// Records that a peer has answered this node's digest with `page`. Reports that the member
    /// list is complete if this is the last page and no earlier page was lost.
    pub(super) fn track_comparison(
        &mut self,
        page: &SyncPage,
        from: Id,
        contested: &[SyncRow],
        cx: &mut Context<'_>,
    ) {
        self.unanswered_since = None;
        cx.act(Action::Mtu(MtuSignal::PageReceived));
        self.check_order(page, from, cx);
        // The member list may still be incomplete if the table had no room for some rows, or if
        // contested members have yet to answer a probe.
        self.is_gap_free &= cx.members.has_room_for_unverified() && contested.is_empty();
        if self.is_gap_free && page.up_to == NameHash::MAX {
            cx.act(Action::Readiness(Evidence::ListComplete));
        }
    }

    /// Detects lost pages by checking that each page starts where the previous one ended. After a
    /// gap-free sequence, this node knows every member that the sender knows.
    fn check_order(&mut self, page: &SyncPage, from: Id, cx: &mut Context<'_>) {
        let last = self.last_page.replace((from.index, page.up_to));
        match page.above {
            None => self.is_gap_free = true,
            Some(above) if last == Some((from.index, above)) => {}
            Some(_) => {
                self.is_gap_free = false;
                cx.act(Action::Mtu(MtuSignal::PageLost));
            }
        }
    }
}

/// Returns the page of `request` that starts after the name hash `above`. It waits for a request if
/// further members follow.
fn page_after(above: Option<NameHash>, request: &PageRequest, cx: &Context<'_>) -> SyncPage {
    let buckets = request.buckets;
    let longest = usize::from(request.longest).clamp(MIN_DATAGRAM, cx.local.mtu);
    let mut rows =
        rows(buckets, above, NameHash::MAX, MAX_PAGE_ROWS + 1, cx, |row| !is_hearsay(row, cx));
    let fit = pack(&rows, room_for_rows(&buckets, longest, cx)).next().map_or(0, <[_]>::len);
    let is_last = fit == rows.len();
    rows.truncate(fit);
    let up_to = match rows.last() {
        Some(row) if !is_last => row.update.hash(),
        _ => NameHash::MAX,
    };
    SyncPage { buckets, above, up_to, waits_for_request: !is_last, rows }
}

/// Asks the peer `to` what it knows about `member`.
///
/// Digests only say who is up. So comparing them does not reveal that this node has missed a
/// suspect's refutation, or that a down member has left or was removed by a user.
pub(super) fn ask_about(member: &Entry, to: Id, cx: &mut Context<'_>) {
    let longest = u16::try_from(cx.local.mtu).unwrap_or(u16::MAX);
    cx.send_to(to, Body::Sync(SyncBody::Query { member: member.hash(), longest }));
}

/// Returns rows for the members in `buckets` that a user has removed.
fn forgotten(buckets: BucketSet, cx: &Context<'_>) -> Vec<SyncRow> {
    let mut rows = Vec::new();
    // A node that has lost its name marks all members as forgotten, without any user's request.
    if cx.local.has_yielded_name {
        return rows;
    }
    for entry in cx.members.within(buckets, None, NameHash::MAX) {
        if entry.status.is_forgotten && entry.was_listed() && entry.endpoints().are_usable() {
            let update = cx.members.update_about(entry, cx.now);
            rows.push(SyncRow { update, progress: Progress::default() });
        }
    }
    rows
}

/// Returns rows for the members that a peer's `rows` list as up but this node considers down.
///
/// Either side may be wrong, so both probe these members. This node does so immediately, and the
/// peer does so when it receives the result.
pub(super) fn contested(rows: &[SyncRow], cx: &mut Context<'_>) -> Vec<SyncRow> {
    let mut downs = Vec::new();
    for SyncRow { update, .. } in rows {
        let Some(entry) = cx.members.find(update.hash()) else { continue };
        // If a newer process is down, so is the older one that the peer lists.
        if entry.id().session < update.session {
            continue;
        }
        if entry.state() != MemberState::Down || !update.status().is_up() {
            continue;
        }
        cx.act(Action::CheckReturn(entry.id()));
        if entry.endpoints().are_usable() {
            let update = cx.members.update_about(entry, cx.now);
            downs.push(SyncRow { update, progress: Progress::default() });
        }
    }
    downs
}

/// Sends `rows` in at most [`PAGE_WINDOW`] datagrams, which count as a single page for rate
/// limiting.
fn send_rows(to: Id, rows: &[SyncRow], cx: &mut Context<'_>) {
    // One byte says that the body is a list of rows.
    for part in pack(rows, cx.local.room_in(cx.local.mtu) - 1).take(PAGE_WINDOW) {
        send_page(to, SyncBody::Rows(part.to_vec()), cx);
    }
}

fn send_page(to: Id, body: SyncBody, cx: &mut Context<'_>) {
    cx.counters.sync_pages_sent += 1;
    cx.send_to(to, Body::Sync(body));
}

/// Returns the number of bytes available for rows in a datagram of `longest` bytes.
fn room_for_rows(buckets: &BucketSet, longest: usize, cx: &Context<'_>) -> usize {
    cx.local.room_in(longest) - PAGE_HEADER_LEN - encoded_len(buckets)
}

/// Returns up to `most` rows from the given buckets and hash range, sorted by name hash. Includes
/// this node's own row.
fn rows(
    buckets: BucketSet,
    above: Option<NameHash>,
    up_to: NameHash,
    most: usize,
    cx: &Context<'_>,
    is_wanted: impl Fn(&SyncRow) -> bool,
) -> Vec<SyncRow> {
    let mut rows = Vec::new();
    for entry in cx.members.within(buckets, above, up_to) {
        if rows.len() == most {
            break;
        }
        if let Some(row) = row_to_spread(entry, cx)
            && is_wanted(&row)
        {
            rows.push(row);
        }
    }
    if let Some(own) = own_row(buckets, above, up_to, cx)
        && is_wanted(&own)
    {
        let position = rows.partition_point(|row| row.update.hash() < cx.local.hash);
        rows.insert(position, own);
        rows.truncate(most);
    }
    rows
}

/// Returns this node's own row, if it falls within the given buckets and hash range.
fn own_row(
    buckets: BucketSet,
    above: Option<NameHash>,
    up_to: NameHash,
    cx: &Context<'_>,
) -> Option<SyncRow> {
    let hash = cx.local.hash;
    if !buckets.contains(hash.high()) || Some(hash) <= above || hash > up_to {
        return None;
    }
    if !cx.local.endpoints.are_usable() {
        return None;
    }
    let update = cx.local.update(cx.now);
    let progress = if update.status().is_up() { cx.local.progress } else { Progress::default() };
    Some(SyncRow { update, progress })
}

/// Returns the local rows in the page's range that are missing or outdated in `page`.
fn lacking(page: &SyncPage, cx: &Context<'_>) -> Vec<SyncRow> {
    let mut theirs = BTreeMap::new();
    for row in &page.rows {
        theirs.insert(row.update.hash(), row);
    }
    rows(page.buckets, page.above, page.up_to, PAGE_WINDOW * MAX_PAGE_ROWS, cx, |ours| match theirs
        .get(&ours.update.hash())
    {
        Some(theirs) => is_newer(ours, theirs),
        None => !is_hearsay(ours, cx),
    })
}

/// Returns whether `row` is the leave of a member that this node has never listed. Such a row is
/// sent only to correct a peer. Otherwise, nodes would keep reminding each other of the leaves that
/// they have evicted.
fn is_hearsay(row: &SyncRow, cx: &Context<'_>) -> bool {
    if row.update.status().is_up() {
        return false;
    }
    cx.members.find(row.update.hash()).is_some_and(|entry| !entry.was_listed())
}

/// Returns whether `ours` has newer information about the member than `theirs`.
fn is_newer(ours: &SyncRow, theirs: &SyncRow) -> bool {
    if ours.update.session != theirs.update.session {
        return ours.update.session > theirs.update.session;
    }
    let has_left = !ours.update.status().is_up() && theirs.update.status().is_up();
    let has_newer_record = ours.progress.version > theirs.progress.version;
    has_left || has_newer_record || ours.progress.checkpoint > theirs.progress.checkpoint
}

/// Returns the row that describes a member in a page. Its state is either `Alive` or `Left`.
///
/// Suspects are listed as alive, because pages do not spread suspicions. Down members are omitted,
/// because they may still be alive on the other side of a partition.
fn row_to_spread(entry: &Entry, cx: &Context<'_>) -> Option<SyncRow> {
    if !entry.endpoints().are_usable() {
        return None;
    }
    match entry.state() {
        MemberState::Down => None,
        MemberState::Left => Some(SyncRow {
            update: cx.members.update_about(entry, cx.now),
            progress: Progress::default(),
        }),
        MemberState::Alive | MemberState::Suspect => {
            let alive = Status::new(MemberState::Alive, entry.status.incarnation);
            Some(SyncRow {
                update: entry.update_with(alive, cx.now),
                progress: cx.members.progress(entry),
            })
        }
    }
}
