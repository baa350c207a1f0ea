# `make demo` and `make test` are the main commands; each installs what it needs in .venv.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
# Many tests wait for servers and timers, so two cores can run four workers.
WORKERS ?= 4
ARGS ?=
# `make soak FULL=1` runs all seeds and examples instead of a tenth, and new seeds too.
export FULL
# `selected` leaves out variants of tests; see tests/helpers/selection.py. Only CI and a plain `make test` use it.
VARIANTS ?= $(if $(ARGS),all,$(if $(filter test,$@),selected,all))
# With a PART, only some of the heavy tests run; see tests/helpers/rotation.py. Only CI uses it.
PART ?=
# The release check names a folder in which passed test files are noted; see tests/helpers/passed.py.
PASSED ?=
# Tests start hundreds of processes. Always cache bytecode: without it, each start takes twice as long.
unexport PYTHONDONTWRITEBYTECODE

# `make soak` uses the newest PostgreSQL of conda-forge if micromamba is installed. `make soak MICROMAMBA=` uses the
# system's server.
MICROMAMBA ?= $(shell command -v micromamba)
# The tests use the first `initdb` on the PATH. For root they run it as "nobody", who may not reach this checkout.
WITH_NEWEST_POSTGRES = folder=$$(mktemp -d) && trap 'rm -rf "$$folder"' EXIT && chmod 755 "$$folder" \
	&& $(MICROMAMBA) create --quiet --yes --channel conda-forge --prefix "$$folder/postgres" postgresql \
	&& export PATH="$$folder/postgres/bin:$$PATH" && postgres --version

LOCK := constraints.txt
LOWEST := constraints-lowest.txt
OLDER := constraints-older.txt
# pip installs the exact versions of $(LOCK), build dependencies included (old and new pips read different variables).
PIP_INSTALL = PIP_CONSTRAINT=$(LOCK) PIP_BUILD_CONSTRAINT=$(LOCK) $(BIN)/python $(INSTALL)
# Most installed modules are never imported, so compiling them all would only cost time.
INSTALL := -m pip install --quiet --no-compile --disable-pip-version-check

# An older Python only installs uv, which finds or downloads the version in .python-version.
ifeq ($(shell $(PYTHON) -c 'import sys; print(sys.version_info >= (3, 15))'),True)
NEW_VENV = $(PYTHON) -m venv
else
NEW_VENV = $(PYTHON) -m venv $(VENV)-uv && $(VENV)-uv/bin/python $(INSTALL) --constraint $(LOCK) uv \
	&& $(VENV)-uv/bin/uv venv --seed --allow-existing
endif

# Folders are given as `testpaths`, so that a path in ARGS replaces them.
# Left out: what needs psycopg 3 itself, for a journal, for keys or for the tests' PgBouncer.
OLDER_TESTS := -o testpaths="tests/integration/outbox tests/integration/reaching tests/integration/views tests/unit/domain/outbox \
	$(addprefix tests/integration/domain/test_,view_objects.py view_migrations.py views_in_tests.py cancelled_statements.py) \
	$(addprefix tests/integration/domain/test_view_,changes.py engines.py moments.py)" \
	$(addprefix --ignore=tests/integration/,outbox/test_psycopg.py outbox/test_relays.py reaching/test_behind_a_pooler.py)

POSTGRES_TESTS := -o testpaths="tests/contract/test_postgres_store.py \
	$(addprefix tests/integration/,postgres reaching failover setbacks backups journals domain views outbox)" \
	-k "postgres or psycopg or asyncpg or not (sqlite or nats or memory)"

LOWEST_TESTS := -o testpaths="tests/unit tests/contract"
# Versions of psycopg differ in how they wait, so the lowest one also meets a server that is frozen or stopped.
LOWEST_OUTAGES := $(addprefix tests/integration/, \
	deadlines/test_cancelled_calls.py::test_calls_return_while_postgresql_is_away \
	postgres/test_frozen_server.py \
	postgres/test_store.py::test_a_server_that_hangs_is_an_error_within_the_documented_time_and_is_used_again_afterwards \
	reaching/test_hanging_primary.py::test_all_parts_go_on_while_the_old_primary_still_hangs)

RUN_TESTS = -m pytest -n $(WORKERS) --variants=$(VARIANTS) $(if $(PART),--part=$(PART)) $(if $(PASSED),--passed=$(PASSED))
PYTEST = $(BIN)/python $(RUN_TESTS)

COMPILE = printf 'hatchling>=1.27\neditables\nuv>=0.14\n' | $(BIN)/uv pip compile pyproject.toml - --universal --python-version 3.15 \
	--no-emit-index-url --no-emit-find-links --no-annotate --no-header --quiet --upgrade

.PHONY: demo notebooks test slow test-all release-check check docs check-all soak long newer postgres lowest older desktop windows platforms bench lock clean
.DEFAULT_GOAL := test

$(VENV)/pyvenv.cfg:
	$(NEW_VENV) $(VENV)

# Each target installs only the extra of pyproject.toml that it needs.
$(VENV)/.has-%: pyproject.toml $(LOCK) | $(VENV)/pyvenv.cfg
	@echo "Installing Calliope with the extra '$*' into $(VENV); this happens only once."
	@$(PIP_INSTALL) --editable '.[$*]'
	@touch $@

$(VENV)-lowest/.ready: pyproject.toml $(LOWEST)
	$(NEW_VENV) $(VENV)-lowest
	PIP_BUILD_CONSTRAINT=$(LOCK) $(VENV)-lowest/bin/python $(INSTALL) --constraint $(LOWEST) --editable '.[lowest-tests]'
	@touch $@

# Adding Calliope must change nothing that a project has installed.
$(VENV)-older/.ready: pyproject.toml $(OLDER) tests/helpers/older_project.txt tests/helpers/older_project.py
	rm -rf $(VENV)-older
	$(NEW_VENV) $(VENV)-older
	$(VENV)-older/bin/python $(INSTALL) --constraint $(OLDER) --requirement tests/helpers/older_project.txt
	PIP_BUILD_CONSTRAINT=$(LOCK) $(VENV)-older/bin/python -m tests.helpers.older_project
	@touch $@

$(VENV)-windows/.ready: $(LOCK) tests/windows/set_up.sh tests/windows/new_names.py
	bash tests/windows/set_up.sh $(VENV)-windows
	@touch $@

# Other stores need their clients, and event logs their readers.
DEMO_EXTRA = $(if $(findstring --store,$(ARGS)),unit-tests,cli)
demo: $(VENV)/.has-$(DEMO_EXTRA) $(if $(findstring --input,$(ARGS)),$(VENV)/.has-logs)  ## disconnect, kill, heal and compare three replica processes; ARGS="--input FILE …"
	$(BIN)/python -m examples.demo $(ARGS)

notebooks: $(VENV)/.has-jupyter  ## open the first lesson in JupyterLab
	$(BIN)/jupyter-lab --ServerApp.root_dir=notebooks --LabApp.default_url=/lab/tree/three_replicas.ipynb $(ARGS)

# Quick tests only compute, and each further worker would collect them all again.
test: WORKERS = 2
test: $(VENV)/.has-unit-tests  ## the quick tests, which need no server: run them after each edit
	$(PYTEST) --dist worksteal -m quick -o testpaths="tests/unit tests/architecture tests/contract" $(ARGS)
	@echo "These were only quick tests. 'make test-all' also runs the slow ones, and takes the same ARGS."

slow: $(VENV)/.has-dev  ## the tests between quick and long; they need PostgreSQL, PgBouncer, nginx, Tinyproxy and Chromium (.ci/run)
	$(PYTEST) --dist worksteal -m "not quick and not soak" $(ARGS)

test-all: $(VENV)/.has-dev  ## the quick and the slow tests
	$(PYTEST) --dist worksteal -m "not soak" $(ARGS)

release-check:  ## every variant of every test, also with other versions of PostgreSQL and of libraries; STAGES="slow older"
	bash .ci/release-check $(STAGES)

# Side by side, each run uses the cores while the other one starts, ends or waits for servers.
soak:  ## the long tests, and the lowest versions
	$(MAKE) --jobs=2 lowest $(if $(MICROMAMBA),newer,long)

newer: $(VENV)/.has-dev  ## selected tests of PostgreSQL, and the long tests, on the newest PostgreSQL
	$(WITH_NEWEST_POSTGRES) && { $(MAKE) postgres VARIANTS=selected; status=$$?; $(MAKE) long && exit $$status; }

postgres: $(VENV)/.has-dev  ## the folders with most tests of PostgreSQL, without other stores and the long tests
	$(PYTEST) --dist worksteal -m "not soak" $(POSTGRES_TESTS) $(ARGS)

# glibc keeps freed memory instead of returning it, so that large buffers cause fewer page faults.
long lowest: export MALLOC_MMAP_THRESHOLD_ = 33554432
long lowest: export MALLOC_TRIM_THRESHOLD_ = 134217728
long lowest: export MALLOC_TOP_PAD_ = 16777216

long: $(VENV)/.has-dev  ## many examples, long simulations, kill and damage sweeps
	$(PYTEST) --dist load --maxschedchunk 1 -m soak $(ARGS)

lowest: $(VENV)-lowest/.ready  ## unit and contract tests, and outages of PostgreSQL, on the lowest versions that pyproject.toml declares
	$(VENV)-lowest/bin/python $(RUN_TESTS) --dist worksteal -m "not soak" $(LOWEST_TESTS) $(ARGS)
	$(if $(ARGS),,$(VENV)-lowest/bin/python $(RUN_TESTS) --dist worksteal $(LOWEST_OUTAGES))

older: $(VENV)-older/.ready  ## the tests of views and outboxes in a project with SQLAlchemy 2.0, psycopg2 and no psycopg 3
	$(VENV)-older/bin/python $(RUN_TESTS) --dist worksteal -m "not soak" $(OLDER_TESTS) $(ARGS)

# pip builds and installs the wheel at each run.
desktop:  ## a window with Qt, and frozen programs; they need Qt's system libraries (.ci/run)
	[ -d $(VENV)-desktop ] || { $(NEW_VENV) $(VENV)-desktop; }
	PIP_CONSTRAINT=$(LOCK) PIP_BUILD_CONSTRAINT=$(LOCK) $(VENV)-desktop/bin/python $(INSTALL) '.[desktop-tests]'
	$(VENV)-desktop/bin/python -m pytest --confcutdir=tests/desktop tests/desktop $(ARGS)

windows: $(VENV)/.has-unit-tests $(VENV)-windows/.ready  ## a selection on CPython for Windows, under Wine; it needs PostgreSQL
	$(BIN)/python -m tests.windows.under_wine $(VENV)-windows/python $(ARGS)

platforms: $(VENV)/.has-dev  ## mypy for Windows and macOS
	$(BIN)/mypy --platform win32 --cache-dir .mypy_cache/win32
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin

check: $(VENV)/.has-dev  ## ruff, mypy --strict, the import rules between packages
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports

docs: $(VENV)/.has-docs  ## the documentation site, in site/; a warning fails the build
	$(BIN)/zensical build --strict --clean
	$(BIN)/python -m tests.architecture.check_built_site

# Both extras go into $(VENV), so one is installed after the other. With two jobs, `docs` then runs beside `platforms`.
check-all: $(VENV)/.has-dev  ## `platforms`, `check` and `docs`
	$(MAKE) $(VENV)/.has-docs
	$(MAKE) platforms check docs

bench: $(VENV)/.has-unit-tests $(VENV)/.has-bench  ## tables of ratios against peers and physical limits, all in one run
	$(BIN)/python -m benchmarks $(ARGS)

lock: | $(VENV)/pyvenv.cfg  ## update the pinned versions that these targets install
	$(BIN)/python $(INSTALL) uv
	$(COMPILE) --extra dev --extra bench --extra bench-from-source --extra docs --extra desktop-tests --extra jupyter --output-file $(LOCK)
	$(COMPILE) --extra lowest-tests --resolution lowest-direct --output-file $(LOWEST)
	$(COMPILE) --extra sql --extra cli --extra testing tests/helpers/older_project.txt --output-file $(OLDER)

clean:
	rm -rf $(VENV) $(VENV)-* site .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache .release-check
