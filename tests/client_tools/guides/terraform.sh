#!/bin/sh
# Points OpenTofu at the pinned provider beside it, so that it downloads nothing.

set_up() {
    for directory in "$(dirname "$(command -v tofu)")"/../plugins/*/hashicorp/aws/*/linux_*; do
        cat > ~/.tofurc <<END
provider_installation {
  dev_overrides {
    "hashicorp/aws" = "$directory"
  }
}
END
    done
}

after() { :; }

tear_down() { :; }
