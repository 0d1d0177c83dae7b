#!/usr/bin/env bash
# Runs every formatter, linter and type checker. One that cannot be installed fails the run.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
# shellcheck source=scripts/lib/tests.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/tests.sh"

if (($#)) && [[ $* != --advisories ]]; then
    say "Usage: ./scripts/lint.sh [--advisories]"
    say ""
    say "Checks Rust, shell, Python, JavaScript, playbooks, alert rules, workflows and dependencies. Needs micromamba and promtool."
    say ""
    say "  --advisories  check the dependencies for security advisories instead; needs the internet"
    [[ $1 == -h || $1 == --help ]] && exit 0
    exit 2
fi

# Runs a command on the files that match a pattern and are not exempt, if there are any.
on_new_files() { # PATTERN COMMAND...
    local files
    mapfile -t files < <(git ls-files --cached --others --exclude-standard | grep -P "$1" | grep -vxFf scripts/lib/lint-exempt.txt)
    step "$2 (${#files[@]} files)"
    ((${#files[@]} == 0)) || "${@:2}" "${files[@]}"
}

# tsc checks only the files that opt in. --checkJs would include the exempt modules that they import.
check_types() { # FILE...
    local file
    for file; do
        [[ $(head -n 1 "$file") == '// @ts-check' ]] || die "$file: its first line must be // @ts-check"
    done
    CONDA_PREFIX=$linters tsc --noEmit --allowJs --strict --target es2022 --module es2022 --moduleResolution bundler "$@"
}

# On a copy, because ansible-lint leaves a cache in the project. Ansible refuses non-blocking streams, hence the pipe.
lint_playbooks() (
    ansible=$(ansible_environment)
    copy=$(mktemp -d)
    trap 'rm -rf -- "${copy:?}"' EXIT
    cp -r deploy/ansible/. "$copy"
    env --chdir="$copy" PATH="$ansible/bin:$PATH" LC_ALL=C.UTF-8 ansible-lint --offline --strict --project-dir . </dev/null 2>&1 | cat
)

# Prints each crate of a build with its features.
features() { # SELECTION EDGES
    cargo tree "$1" --locked --edges "$2" --prefix none --format '{p} {f}' | sed 's/ (\*)//' | sort -u
}

cd "$repository"
need_cargo
linters=$(conda_environment linters shellcheck=0.11.0 biome=2.4.10 typescript=5.9.3 cargo-deny=0.19.0 actionlint=1.7.12)
# They change from day to day, so they are no part of the tests.
[[ $* != --advisories ]] || exec "$linters/bin/cargo-deny" --locked check advisories

step "cargo fmt"
cargo fmt --all --check
step "cargo clippy"
adopt_build
cargo clippy "${workspace[@]}" --all-targets -- -D warnings
step "program and tests share their dependencies"
of_program=$(features --workspace normal,build)
of_tests=$(features --workspace normal,build,dev)
rebuilt=$(comm -23 <(say "$of_program") <(say "$of_tests"))
[[ -z $rebuilt ]] || die_listing "$rebuilt" "a dev-dependency adds features to these crates, so they are built twice:" \
    "List it under [dependencies] in tests/Cargo.toml."
of_filter=$(features --package=axolotl normal,build,dev)
rebuilt=$(comm -23 <(say "$of_filter") <(say "$of_tests"))
[[ -z $rebuilt ]] || die_listing "$rebuilt" "a filtered test run would build these crates again, with fewer features:" \
    "List the crate that adds the features under [dev-dependencies] in axolotl/Cargo.toml."

python_linters=$(pypi_environment python-linters ruff==0.17.9 mypy==2.5.0)
PATH=$linters/bin:$python_linters/bin:$PATH
step "cargo deny"
cargo-deny --locked --log-level error check bans licenses sources
step "shellcheck"
shellcheck --external-sources scripts/*.sh scripts/lib/*.sh tests/*/*.sh deploy/ansible/roles/*/files/*.sh .ci/run
step "actionlint"
actionlint .github/workflows/*.yml
step "ansible-lint"
lint_playbooks
step "promtool"
promtool test rules docker/monitoring/rules.test.yml docker/monitoring/member-rules.test.yml

sources='^(?!(.*/)?tests/)'
on_new_files '\.py$' ruff check --no-cache
on_new_files "$sources"'.*\.py$' mypy --strict --follow-imports=silent --cache-dir=/dev/null
on_new_files '\.m?js$' biome lint --error-on-warnings
on_new_files "$sources"'.*\.m?js$' check_types
end_step
