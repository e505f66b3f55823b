"""Tests of the installed package against members that run."""
