"""Checks that `axolotl upgrade` refuses a real chain of 0.7 whose gateway is open, until the operator has chosen."""

from figures.chain import SENDER, Chain, is_settled, status
from figures.client import MeasurementError, require

from .site import STEP_TIMEOUT_S, Release

TEMPLATE = "open-template.json"
SETTINGS = "open.toml"
REFUSAL = "the gateway (GATEWAY_TOKEN_FILE); nothing was changed"


def is_open_by_default(chain: Chain, release: Release) -> bool:
    return " 0.7." in chain.run("--version", program=release.program)


def require_choice(chain: Chain, old: Release, new: Release) -> None:
    """Uses a chain of one node, and destroys it. The loaded chain cannot serve, since all its processes have the choice."""

    def run(release: Release, *arguments: object, settings: dict[str, str] | None = None) -> None:
        chain.run(*arguments, program=release.program, settings=settings, timeout_s=STEP_TIMEOUT_S)

    (chain.directory / SETTINGS).write_text('[gateway]\nbind_addr = "0.0.0.0"\n')
    run(old, "genesis", "template", "--chain-id=4242", f"--fund={SENDER}=1ether", f"--out={TEMPLATE}")
    run(old, "up", "--detach", "--nodes=1", f"--genesis={TEMPLATE}", f"--config={SETTINGS}", settings={"DEV_ACCOUNTS": "never"})
    chain.wait("the validator", is_settled)

    upgrade = ("upgrade", new.program, "--allow-stop", "--data-dir", chain.home / "registry")
    try:
        run(new, *upgrade)
    except MeasurementError as error:
        require(REFUSAL in str(error), f"the upgrade of an open site failed for another reason: {error}")
    else:
        raise MeasurementError("the new program has upgraded an open site without a choice")
    require("upgrade" not in status(), "the refused upgrade has started")

    run(new, *upgrade, settings={"WITHOUT": "tokens"})
    require("upgrade" in status(), "the choice has not let the upgrade begin")
    chain.destroy()
