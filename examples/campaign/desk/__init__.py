"""The campaign that measures what a company's programs get from a desk."""
