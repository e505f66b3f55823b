"""The faults of a run. Every run has all of them, and its seed chooses their order and victims.

A phase waits for operations instead of for time, so it tests the same on a slow machine.
"""

import random
import time
from collections.abc import Callable

from cluster import Cluster, Member, until
from history import READS
from network import LIES, Lie
from workload import ROLES, Workload

WRITES = 4
"""The writes that must succeed in each step in which a quorum works."""
READS_JUDGED = 8
"""The reads that must succeed in such a step."""
ATTEMPTS_MAX = 5


class Phases:
    def __init__(self, cluster: Cluster, workload: Workload, seed: int) -> None:
        self._cluster = cluster
        self._workload = workload
        self._random = random.Random(seed)

    def run(self) -> None:
        phases: list[Callable[[], None]] = [
            self.pause_the_leader,
            self.kill_a_minority,
            self.kill_all,
            self.split_in_half,
            self.only_lagging_members_answer,
            self.lie,
            self.rotate_with_late_keys,
        ]
        self._random.shuffle(phases)

        # The newcomer has no links that could be cut, so it comes last.
        for phase in [*phases, self.replace_a_member]:
            self._workload.phase = phase.__name__.replace("_", " ")
            began = time.monotonic()
            phase()
            self._workload.suspects = []
            self._recover()
            print(f"{time.monotonic() - began:5.1f} s  {self._workload.phase}", flush=True)

    def pause_the_leader(self) -> None:
        leader = self._leader()
        leader.pause()
        self._await_progress()
        leader.resume()

    def kill_a_minority(self) -> None:
        victims = self._random.sample(self._cluster.founders, self._cluster.faults)
        for member in victims:
            member.kill()
        self._await_progress()
        for member in victims:
            member.start()

    def kill_all(self) -> None:
        for member in self._cluster.founders:
            member.kill()
        for member in self._cluster.founders:
            member.start()

    def split_in_half(self) -> None:
        """Neither side has a quorum, but both answer clients."""
        founders = self._cluster.founders
        self._cluster.cut_off(self._random.sample(founders, len(founders) // 2))
        self._await_readers()
        self._cluster.heal()

    def only_lagging_members_answer(self) -> None:
        """A bare quorum goes on alone, and then stops answering."""
        lagging = self._leave_behind(len(self._cluster.founders) - self._cluster.quorum)
        self._await_readers()
        self._only_these_answer(lagging)
        self._cluster.heal()

    def lie(self) -> None:
        """The liar first has correct members around it, and then only those that lag."""
        cluster = self._cluster
        self._workload.suspects = [cluster.liar]
        self._await_readers()
        for lie in LIES:
            cluster.front.lie = lie
            self._await_progress()
            self._await_readers()
            self._await_lie(lie)

        # The most members that can attest an old height are still fewer than a quorum.
        lagging = self._leave_behind(len(cluster.founders) - cluster.quorum)
        self._only_these_answer([cluster.liar, *lagging])
        cluster.front.lie = None
        cluster.heal()

    def rotate_with_late_keys(self) -> None:
        """The members that are cut off cannot deliver new keys, and stay in the old view."""
        lagging = self._leave_behind(self._cluster.faults)
        asker = self._cluster.liar
        view = asker.status()["view"]
        self._cluster.administer("key", "rotate", "--dir", asker.directory)
        until("the view changes", lambda: asker.status()["view"] > view)

        self._await_progress()
        self._await_readers()
        assert all(member.status()["view"] <= view for member in lagging), "the cut leaks"
        self._cluster.heal()

    def replace_a_member(self) -> None:
        """The member that leaves keeps answering from the last state that it may know."""
        cluster = self._cluster
        newcomer = cluster.admit()
        self._await_committee(cluster.members)
        self._await_progress()

        former = self._random.choice(cluster.founders[1:])
        cluster.administer("member", "leave", "--dir", former.directory)
        self._await_committee([member for member in cluster.members if member is not former])
        assert newcomer.status()["views"]["seated"]

        self._workload.suspects = [former]
        self._await_progress()
        self._only_these_answer([former])

    def _leave_behind(self, count: int) -> list[Member]:
        """Cuts off correct members, which still answer clients, until they have missed writes."""
        for _ in range(ATTEMPTS_MAX):
            if lagging := self._try_to_leave_behind(count):
                height = self._cluster.liar.status()["height"]
                assert all(member.status()["height"] < height for member in lagging), (
                    "the cut leaks"
                )
                return lagging

            self._cluster.heal()
            self._recover()
        raise AssertionError("a bare quorum keeps losing its leader")

    def _try_to_leave_behind(self, count: int) -> list[Member] | None:
        # Four of six members are a quorum, but it takes n - f = 5 to install another leader.
        cluster = self._cluster
        needs_leader = count > cluster.faults
        regency = cluster.liar.status()["regency"]
        spared = [cluster.liar, self._leader()] if needs_leader else [cluster.liar]

        candidates = [member for member in cluster.founders if member not in spared]
        lagging = self._random.sample(candidates, count)
        cluster.cut_off(lagging)
        self._workload.suspects = lagging
        now_ns = time.monotonic_ns()

        def is_stuck() -> bool:
            return needs_leader and cluster.liar.status()["regency"] != regency

        until("a quorum goes on alone", lambda: self._has_progressed(now_ns) or is_stuck())
        return lagging if self._has_progressed(now_ns) else None

    def _leader(self) -> Member:
        leader_id = self._cluster.liar.status()["leader"]
        return next(
            member for member in self._cluster.founders if member.status()["id"] == leader_id
        )

    def _only_these_answer(self, members: list[Member]) -> None:
        others = [member for member in self._cluster.members if member not in members]
        self._workload.suspects = members
        for member in others:
            member.pause()
        self._await_readers()
        for member in others:
            member.resume()

    def _recover(self) -> None:
        """Waits until every committee member has caught up, so that faults do not add up."""
        statuses = {member: member.status() for member in self._cluster.members}
        newest = max(statuses.values(), key=lambda status: status["height"])
        seats = {seat["id"] for seat in newest["views"]["committee"]}
        seated = [member for member, status in statuses.items() if status["id"] in seats]
        until(
            "all members have caught up",
            lambda: all(member.status()["height"] > newest["height"] for member in seated),
        )
        self._await_progress()

    def _await_committee(self, members: list[Member]) -> None:
        ids = {member.status()["id"] for member in members}

        def has_changed(member: Member) -> bool:
            return {seat["id"] for seat in member.status()["views"]["committee"]} == ids

        until("the committee changes", lambda: all(map(has_changed, members)))

    def _await_progress(self) -> None:
        now_ns = time.monotonic_ns()
        until("writes and reads succeed", lambda: self._has_progressed(now_ns))

    def _has_progressed(self, since_ns: int) -> bool:
        self._workload.check()
        recent = [record for record in self._workload.history if record.call_ns > since_ns]
        reads = sum(record.kind in READS for record in recent)
        writes = sum(record.kind not in READS and record.outcome == "done" for record in recent)
        return writes >= WRITES and reads >= READS_JUDGED

    def _await_readers(self) -> None:
        """Waits until every reader has begun and ended a read, whatever its result."""
        now_ns = time.monotonic_ns()
        readers = [role for role in ROLES if role.job.endswith("reader")]

        def have_read() -> bool:
            self._workload.check()
            return all(self._workload.last_read_ns.get(role, 0) > now_ns for role in readers)

        until("every reader has tried to read", have_read)

    def _await_lie(self, lie: Lie) -> None:
        until(f"a client gets an old proof with a {lie}", lambda: self._cluster.front.told[lie])
