"""Tests `apply --spaces --outbox` from outside, as `docs/use/sql.md` describes it."""
