"""What an update of a document sends to `Rewrite`, and what it then puts."""

import asyncio
import math
import threading

import pytest

import merganser
from merganser.v1 import kv_pb2 as kv

SPACED = b'{ "n": 1 }'
REWRITTEN = kv.RewriteReply(value=b'{ "n": 2 }')
UNIMPLEMENTED = kv.Problem(code=12)


def found(*values):
    siblings = [{"value": value} for value in values]
    return kv.GetReply(state=kv.STATE_FOUND, siblings=siblings, context=b"read", heeds_at_least=True)


def set_n(document):
    document["n"] = 2
    return document


def update(db, change=set_n, **options):
    return db.keyspace("k").document("a").update(change, **options)


def values_put(node):
    return [put.value for put in node.requests["Put"]]


@pytest.mark.parametrize(
    "value",
    [
        b"1.0",
        b"123456789012345678901234567890",
        '"é"'.encode(),
        rb'"cut \ud83d"',
        rb'"\\\udc00"',
        rb'[1e999,-1e999,"\"Infinity NaN"]',
    ],
)
def test_a_text_that_equals_its_encoding_needs_no_rewrite(db, node, done, value):
    node.replies["Get"] = [found(b'{"n":1,"x":%s}' % value)]
    done(update(db))
    assert values_put(node) == [b'{"n":2,"x":%s}' % value]
    assert not node.requests["Rewrite"]


def test_a_missing_document_needs_no_rewrite(db, node, done):
    done(update(db))
    assert values_put(node) == [b'{"n":2}']
    assert not node.requests["Rewrite"]


@pytest.mark.parametrize(
    ("stored", "encoded"),
    [
        (SPACED, b'{"n":1}'),
        (b'\xef\xbb\xbf{"n":1}', b'{"n":1}'),
        (rb'{"n":1,"x":[-0,1E3,"\u0041\/"]}', b'{"n":1,"x":[0,1000.0,"A/"]}'),
        (b'{"n":1,"x":[1e400,-1e400]}', b'{"n":1,"x":[1e999,-1e999]}'),
        pytest.param(b'{"n":1,"x":-%s}' % (b"7" * 5000), b'{"n":1,"x":-1e999}', id="5,000 digits"),
    ],
)
def test_the_put_carries_the_rewritten_text(db, node, done, stored, encoded):
    node.replies["Get"], node.replies["Rewrite"] = [found(stored)], [REWRITTEN]
    assert done(update(db))["n"] == 2
    sources, edited = [{"stored": stored, "encoded": encoded}], encoded.replace(b'"n":1', b'"n":2')
    assert node.requests["Rewrite"] == [kv.RewriteRequest(keyspace="k", sources=sources, edited=edited)]
    assert values_put(node) == [REWRITTEN.value]


def test_a_resolution_has_all_siblings_as_sources(db, node, done):
    node.replies["Get"] = [found(b'{"n":0}', SPACED), found(b'{"n":1}')]
    node.replies["Rewrite"] = [kv.RewriteReply(value=SPACED)]
    done(update(db, on_conflict=lambda siblings: siblings.pop()))
    [request] = node.requests["Rewrite"]
    sources = [(source.stored, source.encoded) for source in request.sources]
    assert sources == [(b'{"n":0}', b'{"n":0}'), (SPACED, b'{"n":1}')]
    assert values_put(node) == [SPACED, b'{"n":2}']


@pytest.mark.parametrize(
    ("stored", "number"), [(SPACED, math.inf), (SPACED, math.nan), (b'{"x":1e400}', math.nan)]
)
def test_a_function_cannot_add_what_json_lacks(db, node, done, stored, number):
    node.replies["Get"] = [found(stored)]
    with pytest.raises(merganser.InvalidArgument):
        done(update(db, lambda old: old | {"n": number}))
    assert node.requests.keys() == {"Get"}


def test_a_stored_constant_is_not_json(db, node, done):
    node.replies["Get"] = [found(b'{"x":Infinity}')]
    with pytest.raises(merganser.InvalidValue, match="not JSON"):
        done(update(db))


@pytest.mark.parametrize(
    ("reply", "error", "message"),
    [
        (
            kv.Problem(invalid_value={"kind": "ambiguous"}, message="unclear"),
            merganser.InvalidValue,
            "unclear",
        ),
        (UNIMPLEMENTED, merganser.Unavailable, "upgrade the cluster"),
        (kv.RewriteReply(), merganser.ServerError, "no value"),
    ],
)
def test_a_failed_rewrite_writes_nothing(db, node, done, reply, error, message):
    node.replies["Get"], node.replies["Rewrite"] = [found(SPACED)], [reply] * 2
    with pytest.raises(error, match=message):
        done(update(db))
    assert not node.requests["Put"]


@pytest.mark.parametrize("client", [merganser, merganser.aio], ids=["blocking", "asyncio"])
@pytest.mark.parametrize("failure", [kv.Problem(code=14), UNIMPLEMENTED], ids=["down", "old"])
def test_a_rewrite_fails_over(node, other_node, done, client, failure):
    node.replies["Get"], node.replies["Rewrite"] = [found(SPACED)], [failure]
    other_node.replies["Rewrite"] = [REWRITTEN]
    db = client.connect(f"{node.address},{other_node.address}")
    done(update(db))
    done(db.close())
    assert node.requests["Rewrite"] == other_node.requests["Rewrite"]
    assert values_put(node) + values_put(other_node) == [REWRITTEN.value]


def test_a_rewrite_has_the_timeout_of_its_handle(db, node, done):
    released = threading.Event()
    node.replies["Get"], node.replies["Rewrite"] = (
        [found(SPACED)],
        [lambda: released.wait() and REWRITTEN] * 2,
    )
    try:
        with pytest.raises(merganser.Unavailable):
            done(db.keyspace("k", timeout=0.5).document("a").update(set_n))
    finally:
        released.set()
    assert not node.requests["Put"]


def test_a_rewrite_can_be_cancelled(node):
    released = threading.Event()

    async def cancel():
        async with merganser.aio.connect(node.address) as db:
            loop, task = asyncio.get_running_loop(), asyncio.ensure_future(update(db))

            def hang():
                loop.call_soon_threadsafe(task.cancel)
                released.wait()
                return REWRITTEN

            node.replies["Get"], node.replies["Rewrite"] = [found(SPACED)], [hang]
            with pytest.raises(asyncio.CancelledError):
                await task

    try:
        asyncio.run(cancel())
    finally:
        released.set()
    assert not node.requests["Put"]


def test_a_cycle_that_is_left_behind_does_no_harm(db, node, done):
    def change(old):
        old["child"]["parent"] = old
        return {"n": 2}

    node.replies["Get"] = [found(b'{"child":{}}')]
    assert done(update(db, change)) == {"n": 2}
