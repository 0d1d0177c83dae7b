"""The measurements of scripts/figures.sh."""
