"""The parts of .ci/search."""
