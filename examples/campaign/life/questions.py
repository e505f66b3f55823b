"""The questions that the ledger has answered, and must go on answering in the same way.

A feature or a step *remembers* a question together with the content that the model expects. The
first answer adds everything else that the ledger says, such as the version, the time and the
signers. A step that is meant to change an answer *announces* that, which drops the question.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

#: The contents of an entry that has no value, as `ask.py` prints them.
ABSENT, FORGOTTEN = "(absent)", "(forgotten)"

#: With about twenty topics, this lets one process ask all questions in a few seconds.
QUESTIONS_PER_TOPIC_MAX = 4


@dataclass(eq=False)
class Question:
    #: The kind of question, in words that fit into a report.
    topic: str
    #: A key, or the id of an agreement.
    key: str
    #: The value, or one of the contents above. For a history, it is that of the newest version.
    expected: str
    call: Literal["read", "history", "prove", "agreement"] = "read"
    #: A height or a time. Without one, the key must never be written again.
    moment: int | str | None = None
    #: The prefix of the confidential space whose readers can ask the question.
    space: str | None = None
    #: The day on which a retention period or a deadline may end the answer.
    expiry_day: int | None = None
    answer: Any = None

    def __str__(self) -> str:
        moment = "" if self.moment is None else f" at {self.moment}"
        return f"{self.topic} ({self.call} {self.key}{moment})"


class Questions:
    def __init__(self, seed: int) -> None:
        self._random = random.Random(f"questions {seed}")
        self.remembered: list[Question] = []

    def remember(self, question: Question) -> None:
        """Keeps the oldest question of a full topic, because it has seen the most steps."""
        similar = [it for it in self.remembered if it.topic == question.topic]
        if len(similar) >= QUESTIONS_PER_TOPIC_MAX:
            self.remembered.remove(self._random.choice(similar[1:]))
        self.remembered.append(question)

    def announce(self, may_change: Callable[[Question], bool]) -> None:
        self.remembered = [it for it in self.remembered if not may_change(it)]

    def replace(self, question: Question) -> None:
        """Announces that all answers about a key change, for example because it is erased."""
        self.announce(lambda it: it.key == question.key)
        self.remember(question)
