"""Measures the Python and JavaScript clients against four members."""
