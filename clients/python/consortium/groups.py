"""Sends several transactions in one request, and gives each one its own outcome.

They are either a *group*, which has one signature, or a *bundle*, in which each is signed alone.
If members refuse the whole request, for example because one operation is outside the token's scope,
the client sends each half by itself, until the cause is alone.

Invariant: a transaction keeps its sequence number and expiry in every group that contains it. The
ledger therefore executes it once, even if a faulty member submits all of those groups.
"""

import copy
import time
from collections.abc import Callable

from . import ids
from .errors import AccessError, Error, Refused, Unreachable, maybe_executed, need
from .group_proof import check_group
from .interface import ClientInterface
from .keys import Key, Signed, Unsigned
from .member import Member
from .outcome import ending_together
from .proofs import Json, malformed_is_invalid
from .results import Result
from .view_chain import learn_views


class Submission:
    """Submits transactions, and calls `report` once with the outcome of each sequence number."""

    def __init__(
        self, client: ClientInterface, key: Key, report: Callable[[int, Result | Error], None]
    ) -> None:
        self._client, self._key, self._report = client, key, report
        self._pending: set[int] = set()
        # The number of times that a member accepted a request, or may have.
        self._deliveries = 0
        self.timeout: Unreachable | None = None
        """The error of a request that has used up its time."""

    def send(self, transactions: list[Unsigned], *, is_bundle: bool) -> None:
        """Returns when every transaction has been reported."""
        self._pending = {it.sequence for it in transactions}
        self._send(transactions, is_bundle=is_bundle)

    def _send(self, transactions: list[Unsigned], *, is_bundle: bool) -> None:
        client = self._client
        together = [[it] for it in transactions] if is_bundle else [transactions]
        groups = [self._key._signed(client.genesis.chain, it) for it in together]
        try:
            client._members.submit(
                lambda member, seconds: self._attempt(member, seconds, groups),
                rejections=client._members.convincing(client.genesis.seats),
            )
        except Error as error:
            rest = [it for it in transactions if it.sequence in self._pending]
            if isinstance(error, Unreachable):
                self.timeout = error
            if len(transactions) == 1 or not may_be_caused_by_one(error):
                for transaction in rest:
                    self._fail(transaction, error)
                return
            for half in filter(None, (rest[: len(rest) // 2], rest[len(rest) // 2 :])):
                self._send(half, is_bundle=is_bundle)

    def _post(self, member: Member, seconds: float, groups: list[Signed]) -> Json:
        self._deliveries += 1
        try:
            return member.submit(b"".join([it.encoded for it in groups]), seconds)
        except (AccessError, ConnectionRefusedError):
            self._deliveries -= 1
            raise

    def _attempt(self, member: Member, seconds: float, groups: list[Signed]) -> None:
        """Reports what one member proves, and raises unless that was everything in `groups`."""
        pending = self._pending
        groups = [it for it in groups if any(one.sequence in pending for one in it.transactions)]
        if not groups:
            return
        transactions = [one for it in groups for one in it.transactions]
        response = self._post(member, seconds, groups)
        answers: list[Json] = response["transactions"]
        need(len(answers) == len(transactions), "the response has the wrong number of results")
        genesis, deadline = self._client.genesis, time.monotonic() + seconds
        if proof := response.get("proof"):
            with malformed_is_invalid():
                view = int(proof["headers"][-1]["view"])
            learn_views(member, seconds, genesis, view)
            with malformed_is_invalid():
                results = check_group(genesis, groups, response)
            with ending_together():
                for result in results:
                    self._finish(result)
        refusal = None
        for transaction, told in zip(transactions, answers, strict=True):
            if transaction.sequence not in self._pending:
                continue
            if "error" in told:
                # The ledger postpones what exceeds the work of one block, with the code `busy`.
                refusal = refusal or member.refusal(told["error"])
                continue
            # It executed many blocks ago or in another group, so it needs a proof of its own.
            if (left := deadline - time.monotonic()) <= 0:
                raise Unreachable("the member proves the results too slowly")
            result = ids.prove(member, left, genesis, self._key.public, transaction.sequence)
            need(result.operation == transaction.operation, "the proof is for another operation")
            self._finish(result)
        if refusal:
            raise refusal

    def _finish(self, result: Result) -> None:
        if result.sequence in self._pending:
            self._pending.remove(result.sequence)
            self._client._saw(result.height)
            self._report(result.sequence, result)

    def _fail(self, transaction: Unsigned, cause: Error) -> None:
        error = own_copy(cause)
        if isinstance(error, AccessError) and self._deliveries:
            error = maybe_executed(error)
        if isinstance(error, AccessError | Unreachable):
            # `Client.send` takes one transaction, and the caller must not get its neighbours.
            error.signed = self._key._group(self._client.genesis.chain, [transaction])
        self._pending.remove(transaction.sequence)
        self._report(transaction.sequence, error)


def may_be_caused_by_one(error: Error) -> bool:
    """Returns whether the members may accept some transactions of a group that they refuse."""
    if isinstance(error, AccessError):
        return error.code == "forbidden"
    return isinstance(error, Refused) and error.code != "not_listed"


def own_copy(error: Error) -> Error:
    """Copies an error for one of several callers, because raising it changes its traceback."""
    own = copy.copy(error)
    own.__cause__ = error.__cause__
    return own
