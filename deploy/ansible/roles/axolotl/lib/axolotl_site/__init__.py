"""What the role's plugins do on the operator's computer (decision 66)."""

from collections.abc import Mapping
from typing import Any

Json = Mapping[str, Any]


class SiteError(Exception):
    """A fault that the operator must correct. The message says how, and holds no secret."""
