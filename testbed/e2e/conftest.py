"""What tests ask for: a folder, a cluster of their own, or one that a file's tests share."""

import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import resume
import strict
from harness import Cluster, Daemon, shared
from support.replication import Pair, two_clusters


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.register(resume)


def pytest_configure(config: pytest.Config) -> None:
    # Hugging Face's clients run with their defaults. They read these variables when a test module imports them.
    # Only `download_original` gets the machine's values.
    for name in [name for name in os.environ if name.startswith("HF_")]:
        os.environ.setdefault(f"MACHINE_{name}", os.environ.pop(name))
    # A login or a cache of the machine's user must not reach a test, and Xet remembers what it has sent to a URL.
    home = os.environ["HF_HOME"] = tempfile.mkdtemp(prefix="holdfast-hf-")
    config.add_cleanup(lambda: shutil.rmtree(home, ignore_errors=True))
    config.pluginmanager.register(strict)
    config.addinivalue_line("markers", "long(reason): left to `.ci/run --long`; the reason says what CI has instead")
    config.addinivalue_line("markers", "arm: needs the programs for 64-bit ARM, which `.ci/run --long` builds")
    config.addinivalue_line(
        "markers", "alone: other load stalls its drives or skews its timings, so `.ci/run` runs it by itself"
    )


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """The longest first: at the end no worker has much to do while the others have nothing."""
    longest = [
        "test_road",
        "test_a_ten_minute_transfer_survives_restarts_and_is_sent_about_once",
        "test_simulation",
        "test_growth",
        "test_services",
        "test_packages",
        "test_processors",
        "test_sizes",
        "test_reliability",
        "test_rot",
    ]
    items.sort(key=lambda item: min([*longest, name].index(name) for name in (item.name, item.path.stem)))


@pytest.fixture
def folder() -> Iterator[Path]:
    path = Path(tempfile.mkdtemp(prefix="holdfast-e2e-"))
    yield path
    shutil.rmtree(path, ignore_errors=True)


@pytest.fixture
def start(folder: Path) -> Iterator[Callable[..., Daemon]]:
    """Starts single daemons in the test's folder, which end with it."""
    started = []

    def start_one(*args: object, **kwargs: Any) -> Daemon:
        started.append(Daemon(folder, *args, **kwargs))
        return started[-1]

    yield start_one
    for daemon in started:
        daemon.stop(signal.SIGKILL)


@pytest.fixture(params=["http", "https"])
def cluster(folder: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A test that asks for a cluster runs in the clear and over TLS. What no client's transport reaches asks for one of
    them."""
    made = Cluster(folder, 4, 4, tls=request.param == "https")
    yield made
    made.down()


@pytest.fixture(scope="module", params=["http", "https"])
def checked(request: pytest.FixtureRequest) -> Iterator[tuple[Cluster, bool]]:
    """A small cluster with a bucket `sums`, shared by a module's tests; and whether it speaks TLS."""
    tls = request.param == "https"
    with shared(2, 2, tls=tls) as made:
        made.s3(1).create_bucket(Bucket="sums")
        yield made, tls


@pytest.fixture(scope="module")
def pair() -> Iterator[Pair]:
    """Two clusters of one drive each, which a module's tests of replication share."""
    with two_clusters() as clusters:
        yield clusters


@pytest.fixture
def own_pair() -> Iterator[Pair]:
    with two_clusters() as clusters:
        yield clusters


@pytest.fixture(scope="module")
def console_browser() -> Iterator[Any]:
    from console import chromium  # Other tests do not need playwright.

    with chromium() as browser:
        yield browser


@pytest.fixture
def tabs(console_browser: Any) -> Iterator[Callable[..., Any]]:
    """Opens tabs for a console's URL. A script error, a CSP violation or a request to another host fails the test."""
    from console import Tab

    opened = []

    def open_tab(url: str, **options: Any) -> Tab:
        opened.append(Tab(console_browser, url, **options))
        return opened[-1]

    yield open_tab
    for tab in opened:
        tab.context.close()
    assert [problem for tab in opened for problem in tab.problems] == []
