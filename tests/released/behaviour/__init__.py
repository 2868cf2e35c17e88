"""The behavioural compatibility test; `transcript.py` is its command line."""
