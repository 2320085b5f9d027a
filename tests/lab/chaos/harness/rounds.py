"""The main loop: rounds of random faults, each followed by a checkpoint.

The random seed determines each round's faults, but not process timing.
"""

import asyncio
import random
from signal import SIGKILL

from chaos.history.entries import Fault, RoundBegan, RunBegan
from chaos.harness.ageing import age
from chaos.harness.checkpoint import WARM_UP, checkpoint, repair, warm_up
from chaos.harness.cluster import Cluster, fork
from chaos.harness.faults import RECIPES, Context
from chaos.harness.options import Options

# Choices for a sender's mean interval between messages, in seconds. Long intervals are the hardest
# case, because a lost message is not soon followed by another that reveals the gap.
MESSAGE_PAUSES = [0.3, 2, 15, 15, 60]
# The first round has no faults. It lasts `FAULTLESS_SECONDS`, and `FAULTLESS_MESSAGE_PAUSE` is its
# mean interval between messages.
FAULTLESS_SECONDS = 8
FAULTLESS_MESSAGE_PAUSE = 0.3
# The node that the first partition isolates must publish meanwhile, and must miss fewer messages
# than the 1,024 that an agent keeps for a reader that reconnects.
FIRST_PARTITION_MESSAGE_PAUSE = 2
# The time limit for a round, in seconds. It is several times the length of the longest round, so it
# expires only if a process hangs.
ROUND_TIMEOUT = 600


def run_rounds(options: Options) -> None:
    """Runs the whole test and writes its history. Must be called in a sandbox."""
    asyncio.run(_run_with_clients(options))


async def _run_with_clients(options: Options) -> None:
    rng = random.Random(options.seed)
    size = options.nodes or rng.choice([5, 7, 9])
    cluster = Cluster(options, size, fork(rng))
    cluster.recorder.add(RunBegan(cluster.recorder.now(), options.seed, size))

    clients = [*cluster.writers, *cluster.followers, *cluster.services, *cluster.proxies]
    clients.append(cluster.candidates)
    tasks = [asyncio.create_task(client.run()) for client in clients]
    tasks.append(asyncio.create_task(_play(cluster, options, rng)))
    # Clients run forever unless they raise an exception, which must abort the run.
    done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in done:
        task.result()


async def _play(cluster: Cluster, options: Options, rng: random.Random) -> None:
    await asyncio.wait_for(cluster.start(), ROUND_TIMEOUT)
    await asyncio.wait_for(warm_up(cluster), ROUND_TIMEOUT)
    if options.is_old_cluster():
        await asyncio.wait_for(age(cluster, options), ROUND_TIMEOUT)
    await asyncio.wait_for(_play_faultless_round(cluster), ROUND_TIMEOUT)
    # Inject each fault on its own once before repeating any single-fault round.
    untried = sorted({fault for fault in options.faults if RECIPES[fault].single_weight}, key=str)
    rng.shuffle(untried)
    while cluster.recorder.now() < options.seconds or (untried and options.must_exercise_all()):
        round_rng = fork(rng)
        faults = _choose_faults(options, round_rng)
        is_first = bool(untried) and (len(faults) == 1 or cluster.recorder.now() >= options.seconds)
        if is_first:
            faults = [untried.pop()]
        playing = _play_round(cluster, faults, is_first, options, round_rng)
        await asyncio.wait_for(playing, ROUND_TIMEOUT)
    await cluster.candidates.stop()
    await asyncio.gather(*(host.stop(SIGKILL) for host in cluster.hosts))
    cluster.record_logs()


async def _play_faultless_round(cluster: Cluster) -> None:
    start = _begin_round(cluster, faults=[])
    for writer in cluster.writers:
        writer.message_pause = FAULTLESS_MESSAGE_PAUSE
        writer.resume()
    await asyncio.sleep(FAULTLESS_SECONDS)
    await checkpoint(cluster, start)


async def _play_round(
    cluster: Cluster, faults: list[Fault], is_first: bool, options: Options, rng: random.Random
) -> None:
    if set(faults) == {Fault.TERMINATE}:
        # This round must cause no `missed` events, so first wait for any that are still due from
        # the previous round.
        await asyncio.sleep(WARM_UP)
    start = _begin_round(cluster, faults)
    for writer in cluster.writers:
        writer.message_pause = rng.choice(MESSAGE_PAUSES)
        if is_first and faults == [Fault.PARTITION]:
            writer.message_pause = FIRST_PARTITION_MESSAGE_PAUSE
        writer.resume()

    is_single = len(faults) == 1
    available = cluster.hosts[:-1] if options.spare else list(cluster.hosts)
    initial_processes = [host.process for host in cluster.hosts]
    injections = []
    for fault in faults:
        delay = 1 + rng.uniform(0, 1 if is_single else options.spread)
        context = Context(cluster, fork(rng), is_single, is_first, available, initial_processes)
        injections.append(_inject_after(delay, fault, context))
    await asyncio.gather(*injections)

    reached = await checkpoint(cluster, start)
    await repair(cluster, reached.state)


def _begin_round(cluster: Cluster, faults: list[Fault]) -> float:
    start = cluster.recorder.now()
    cluster.recorder.add(RoundBegan(start, faults))
    names = ", ".join(fault.value for fault in faults)
    print(f"{start:6.0f} s  {names or 'no fault'}", flush=True)
    for services in cluster.services:
        services.resume()
    # The deadline of a switchover assumes that the other candidates are well.
    if faults != [Fault.MAINTENANCE]:
        cluster.candidates.resume()
    return start


def _choose_faults(options: Options, rng: random.Random) -> list[Fault]:
    single_weights = [RECIPES[fault].single_weight for fault in options.faults]
    mixed_weights = [RECIPES[fault].mixed_weight for fault in options.faults]
    is_single = rng.random() < options.single_share and any(single_weights)
    if is_single or not any(mixed_weights):
        return rng.choices(options.faults, single_weights)

    faults: list[Fault] = []
    for fault in rng.choices(options.faults, mixed_weights, k=rng.choice([2, 3, 3, 4])):
        # Allow only one key rotation per round, because the checkpoint sees only the final keys.
        if fault is not Fault.ROTATE or fault not in faults:
            faults.append(fault)
    return faults


async def _inject_after(delay: float, fault: Fault, context: Context) -> None:
    await asyncio.sleep(delay)
    await RECIPES[fault].inject(context)
