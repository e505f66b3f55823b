"""Each read that worked before a step gives the same answer after it, unless it was announced.

This feature asks the questions of `questions.py`, and adds some about the past of each day. One
process of the Python client asks all those of a reader, whatever kind of space they are about.
"""

import json
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

from ..companies import Company
from ..expect import eventually, require
from ..machines import Arguments
from ..questions import ABSENT, Question
from ..world import Feature, Life
from .claims import Claims
from .invoices import RETENTION_DAYS
from .people import People

PROGRAM = Path(__file__).parents[1] / "ask.py"
LIBRARY = Path(__file__).parents[4] / "clients/python"

#: The number of earlier questions that are asked again after an ordinary step.
SAMPLE = 8


class Answers(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        self._questions = life.questions
        # Python keeps the client's bytecode here, instead of compiling it for each call.
        self._bytecode = life.site.root / "bytecode"

    def check(self) -> None:
        life, today = self.life, self.life.site.days_ahead
        self._questions.announce(lambda it: it.expiry_day is not None and it.expiry_day <= today)
        self._questions.announce(lambda it: not self._readers(it))

        # A sample has only questions of one reader, so that it needs only one process.
        reader = life.feature(Claims).owner or life.pick()
        earlier = [it for it in self._questions.remembered if it.answer]
        if not life.is_thorough:
            earlier = [it for it in earlier if reader in self._readers(it)]
        self._remember_today(reader)
        self._ask([*life.sample(earlier, SAMPLE), *self._oldest(reader), *self._new()], reader)

    def learn(self) -> None:
        """Gets the first answers to the questions that a step has just added."""
        self.life.await_level()
        self._ask(self._new(), self.life.pick())

    def on_successor(self) -> None:
        """Heights start again, and whatever is inherited is older than the first of them."""
        life = self.life
        self._questions.announce(lambda it: isinstance(it.moment, int))
        key = f"invoices/{life.pick().name}/1"
        self._remember_invoice("an inherited value at a height", key, life.await_level())
        self.learn()

    def _new(self) -> list[Question]:
        return [it for it in self._questions.remembered if not it.answer]

    def _oldest(self, reader: Company) -> list[Question]:
        """Returns an old entry that is plain, one that is forgettable, and so on."""
        life = self.life
        modelled = ["notice", f"_private/{reader.name}/deals/first"]
        values = {key: life.model.entries[key].value for key in modelled}
        values |= life.feature(People).oldest() | life.feature(Claims).oldest()
        return [Question("an old entry", key, value) for key, value in values.items()]

    def _remember_today(self, reader: Company) -> None:
        life, remember = self.life, self._questions.remember
        now = reader.ask("/v1/list?limit=1")
        invoice = f"invoices/{life.pick().name}/1"
        self._remember_invoice("a value at a height", invoice, now["height"])
        self._remember_invoice("a value at a time", invoice, now["time"])
        remember(Question("an absent key", life.unique("invoices/none"), ABSENT, "prove"))

        space = f"_private/{reader.name}/deals/"
        deal = life.model.entries[f"{space}latest"].value
        remember(
            Question("a secret history", f"{space}latest", deal, "history", now["time"], space)
        )
        if accounts := [it for it in life.model.entries if it.startswith("accounts/")]:
            key = life.random.choice(accounts)
            balance = life.model.entries[key].value
            remember(Question("a history", key, balance, "history", now["time"]))

    def _remember_invoice(self, topic: str, key: str, moment: int | str) -> None:
        value = self.life.model.entries[key].value
        expiry_day = self.life.site.days_ahead + RETENTION_DAYS
        self._questions.remember(Question(topic, key, value, moment=moment, expiry_day=expiry_day))

    def _readers(self, question: Question) -> list[Company]:
        """Returns the companies whose identity keys can ask `question`."""
        companies = self.life.companies
        if not question.space:
            return companies
        space = next(it for it in self.life.model.spaces if it.prefix == question.space)
        return [it for it in companies if it.identity in space.readers]

    def _ask(self, questions: list[Question], preferred: Company) -> None:
        by_reader: dict[Company, list[Question]] = defaultdict(list)
        for question in questions:
            readers = self._readers(question)
            by_reader[preferred if preferred in readers else readers[0]].append(question)

        # A member that has just restarted may still be fetching the forgettable values.
        for reader, own in by_reader.items():
            eventually(self._compare, reader, self.life.pick(), own)

    def _compare(self, reader: Company, member: Company, questions: list[Question]) -> None:
        files = [self.life.genesis, reader.member_dir / "identity.key"]
        command: Arguments = [sys.executable, PROGRAM, member.url, *files]
        asked = [{"call": it.call, "key": it.key, "moment": it.moment} for it in questions]
        variables = {"PYTHONPATH": str(LIBRARY), "PYTHONSAFEPATH": "1"}
        variables["PYTHONPYCACHEPREFIX"] = str(self._bytecode)
        answers = reader.run(command, variables, json.dumps(asked)).json()

        faults = [
            fault
            for question, answer in zip(questions, answers, strict=True)
            if (fault := _fault(question, answer))
        ]
        require(not faults, f"as {reader.name} asks {member.name}: {'; '.join(faults[:5])}")


def _fault(question: Question, answer: Any) -> str | None:
    """Returns what is wrong with `answer`. The first one that is right becomes the reference."""
    if answer[0]["content"] != question.expected:
        return f"{question} is {answer[0]} instead of {question.expected}"

    question.answer = question.answer or answer
    return None if answer == question.answer else f"{question} was {question.answer}, now {answer}"
