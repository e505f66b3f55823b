"""How calls wait: in threads and event loops, and through cancellation, signals, fork and exit."""

import asyncio
import inspect
import multiprocessing
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from consortium import AsyncClient, AsyncEntries, Client, Entries, Rejected, Unreachable
from consortium.asynchronous import Grouping

from .ledger import FEWEST_NAMES, TIMEOUT, Ledger

PROLOGUE = """
import asyncio, sys, threading
from consortium import AsyncClient, Client, Genesis
genesis = Genesis.load("ledger/genesis.json")
client = Client(sys.argv[1], genesis, timeout=600)
"""


class Waiting(Ledger):
    names = FEWEST_NAMES

    def asynchronous(self, urls: list[str] | None = None) -> AsyncClient:
        chain = self.genesis().chain.hex()
        return AsyncClient(urls or self.urls, chain, self.client().key, timeout=TIMEOUT)

    def silent_member(self) -> tuple[str, socket.socket]:
        """Returns the address of a server that never responds, and its socket."""
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        server.settimeout(TIMEOUT)
        return f"http://127.0.0.1:{server.getsockname()[1]}", server

    def program(self, url: str, source: str) -> "subprocess.Popen[str]":
        command = [sys.executable, "-c", PROLOGUE + source, url]
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, cwd=self.folder, stdin=pipe, stderr=pipe, text=True)
        self.enterContext(process)
        self.addCleanup(process.kill)
        return process

    def test_the_asyncio_classes_have_the_same_methods(self) -> None:
        for blocking, other in ((Client, AsyncClient), (Entries, AsyncEntries)):
            names = [name for name in dir(blocking) if not name.startswith("_")]
            self.assertEqual(names, [it for it in dir(other) if it[0] != "_" and it != "genesis"])
            for name in names:
                ours, theirs = (inspect.signature(getattr(it, name)) for it in (blocking, other))
                self.assertEqual(ours.parameters, theirs.parameters, name)

    def test_each_concurrent_call_gets_its_own_result(self) -> None:
        keys = [b"many/%03d" % number for number in range(300)]

        async def run() -> None:
            async with self.asynchronous() as ledger:
                self.assertEqual(ledger.genesis.chain, self.genesis().chain)
                results = await asyncio.gather(*(ledger.put(key, key) for key in keys))
                self.assertEqual([it.keys for it in results], [[key] for key in keys])
                self.assertEqual([it.value async for it in ledger.list("many/")], keys)
                with self.assertRaises(Rejected):
                    await ledger.cas(keys[0], "0", "2")

        asyncio.run(run())

    def test_a_proof_shows_other_writes_only_with_the_grouping_any(self) -> None:
        groupings: list[Grouping | None] = [None, "directory"]
        for grouping in groupings:
            ledger = Client(self.urls, self.genesis(), self.client().key, grouping=grouping)
            results = ledger.put_many({f"apart/{number}": "1" for number in range(20)})
            shown = [bytes.fromhex(it.proof["group"]["bytes"]) for it in results]
            self.assertEqual({it.count(b"apart/") for it in shown}, {1})

        ledger = Client(self.urls, self.genesis(), self.client().key, grouping="any")
        self.assertEqual(len(ledger.put_many({"any/1": "1", "any/2": "2"})), 2)

    def test_threads_and_their_event_loops_share_a_client(self) -> None:
        blocking, shared = self.client(), self.asynchronous()

        def work(number: int) -> bytes | None:
            blocking.put(f"thread/{number}", str(number))
            return asyncio.run(shared.get(f"thread/{number}")).value

        with ThreadPoolExecutor(8) as threads:
            self.assertEqual([*threads.map(work, range(32))], [b"%d" % it for it in range(32)])

    def test_a_call_blocks_neither_the_loop_nor_its_cancellation(self) -> None:
        url, server = self.silent_member()

        async def run() -> None:
            task = asyncio.ensure_future(self.asynchronous([url]).get("any"))
            connection, _ = await asyncio.to_thread(server.accept)
            with connection:
                task.cancel()
                with self.assertRaises(asyncio.CancelledError):
                    await task

                # The connection ends only if the Rust client has stopped too.
                connection.settimeout(TIMEOUT / 2)
                while await asyncio.to_thread(connection.recv, 4096):
                    pass

        asyncio.run(run())

    def test_a_cancelled_wait_loses_no_change(self) -> None:
        start = self.client().transact({f"kept/{number}": "1" for number in range(5)}).event

        async def run() -> list[bytes]:
            async with self.asynchronous() as ledger:
                feed, keys = ledger.changes(start, start + 1), []
                for _ in range(5):
                    position, waiting = feed.position, asyncio.ensure_future(anext(feed))
                    await asyncio.sleep(0)
                    # Block the loop until the change has arrived, which then nobody receives.
                    assert feed._request
                    feed._request.wait()
                    waiting.cancel()
                    await asyncio.wait([waiting])
                    self.assertEqual((waiting.cancelled(), feed.position), (True, position))
                    keys.append((await anext(feed)).key)
                self.assertEqual([change async for change in feed], [])
                return keys

        self.assertEqual(asyncio.run(run()), [b"kept/%d" % number for number in range(5)])

    def test_the_position_advances_while_a_stream_waits_for_its_prefix(self) -> None:
        async def run() -> None:
            async with self.asynchronous() as ledger:
                feed = ledger.changes((await ledger.list()).position, prefix="quiet/")
                waiting = asyncio.ensure_future(anext(feed))
                await ledger.put("loud", "1")
                present = (await ledger.list()).position
                async with asyncio.timeout(TIMEOUT):
                    while feed.position != present:
                        await asyncio.sleep(0.02)
                self.assertTrue(waiting.cancel())

        asyncio.run(run())

    def test_closing_a_client_ends_a_stream_in_another_thread(self) -> None:
        url, server = self.silent_member()
        with self.client([url]) as ledger:
            reader = threading.Thread(target=list, args=[ledger.events()], daemon=True)
            reader.start()
            self.enterContext(server.accept()[0])
        reader.join(TIMEOUT)
        self.assertFalse(reader.is_alive())

    def test_a_closed_client_connects_again(self) -> None:
        with self.client() as ledger:
            entries = ledger.entries()
            entries.write("again", "1")
        self.assertEqual(entries.read("again").text(), "1")

    def test_a_call_ends_at_its_timeout(self) -> None:
        url, _ = self.silent_member()
        self.assertRaises(Unreachable, self.client([url], timeout=0.2).put, "any", "1")

    def test_ctrl_c_interrupts_a_call(self) -> None:
        for source in (
            "client.get('any')",
            "next(client.events())",
            "asyncio.run(AsyncClient(sys.argv[1], genesis, timeout=600).get('any'))",
        ):
            url, server = self.silent_member()
            # A test runner may have started this process with the signal ignored.
            handler = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
            process = self.program(url, handler + source)
            self.enterContext(server.accept()[0])
            process.send_signal(signal.SIGINT)
            _, said = process.communicate(timeout=TIMEOUT)
            self.assertTrue(said.endswith("KeyboardInterrupt\n"), said)

    def test_python_exits_cleanly_while_calls_are_in_progress(self) -> None:
        url, server = self.silent_member()
        source = "threading.Thread(target=client.get, args=['any'], daemon=True).start(); input()"
        process = self.program(url, source)
        self.enterContext(server.accept()[0])
        _, said = process.communicate("\n", timeout=TIMEOUT)
        self.assertEqual((process.returncode, said), (0, ""))

    def test_a_forked_process_uses_the_client_without_disturbing_its_parent(self) -> None:
        entries = self.client().entries()
        follower = self.enterContext(entries.follow("fork/", entries.list("fork/").position))
        entries.write("fork/before", "1")
        next(follower)

        def in_child() -> None:
            entries.write("fork/child", "1")
            asyncio.run(self.asynchronous().put("fork/loop", "1"))
            self.assertRaisesRegex(RuntimeError, "forked", next, follower)

        child = multiprocessing.get_context("fork").Process(target=in_child, daemon=True)
        child.start()
        child.join(TIMEOUT)
        self.assertEqual(child.exitcode, 0)

        entries.write("fork/parent", "1")
        keys = [getattr(next(follower), "key", None) for _ in range(3)]
        self.assertEqual(keys, [b"fork/child", b"fork/loop", b"fork/parent"])
