"""Takes a production ledger through years of ordinary changes, in random order.

A *life* founds a closed ledger with real processes and keeps a business running on it. Each *step*
executes a procedure from a page in `manual.PAGES`. The business then does a day's work, and
compares the ledger, the copies and the files with a model of what they must contain.

There are two kinds of life, because only a rulebook changes the spaces of a ledger that has one. In
the usual kind, the companies create their spaces themselves. With `--rulebook`, they keep a
rulebook with private fields, and use fewer features and procedures.

- To add a feature, write a `Feature` in `business/`, and list it in `business.FEATURES`.
- To add a procedure, give it a section in a page, write a function in `steps/` that runs the
  section's blocks and updates the model, and list that function in `steps.STEPS`. If it is
  meant to change what the ledger answers, it must announce that (see `questions.py`).

A seed determines the steps and who takes them. It does not determine the keys or the timing.
"""
