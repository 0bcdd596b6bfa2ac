"""The version of the wheel, which build.sh passes in the environment."""

import os

VERSION = os.environ.get("ASSENT_SDK_VERSION", "0.0.0-dev")
