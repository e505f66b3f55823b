"""The former name of `terms`, which remains so that existing programs can still import it."""

from .terms import *  # noqa: F403
