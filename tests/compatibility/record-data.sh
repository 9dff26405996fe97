#!/usr/bin/env bash
# Records the data fixture of a release: tests/compatibility/record-data.sh PROGRAM COMMIT
#
# PROGRAM is the released program, and COMMIT must be in this repository. Three nodes of PROGRAM are filled on 127.0.0.1:27401-27603
# and stopped with undelivered hints and unequal catalogs. The script saves their directories, starts them again, and saves what the
# release itself answers. data.rs replays the result, releases/COMMIT/data.tar.gz, on the current build.
set -euo pipefail

program=$(realpath "$1")
commit=$2
here=$(dirname "$(realpath "$0")")
documents=$here/../../plugins/automerge/tests/data
work=$(mktemp -d)
declare -A pids=() ports=([a]=27401 [b]=27402 [c]=27403)
trap 'kill -KILL "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"
mkdir -p fixture/contexts
git -C "$here" show "$commit:plugins/artifacts/template-cart.wasm" >cart.wasm

for node in a b c; do
    {
        printf '[node]\nname = "%s"\n[storage]\ndir = "%s"\nmemtable_mb = 1\nlog_file_mb = 1\n' $node $node
        printf '[cluster]\nname = "fixture"\nsecret = "the secret of the data fixtures"\n'
        for member in a b c; do
            printf '[[cluster.members]]\nname = "%s"\nclient_address = "127.0.0.1:%s"\npeer_address = "127.0.0.1:%s"\n' \
                $member "${ports[$member]}" $((ports[$member] + 100))
        done
    } >$node.toml
done

# The clocks begin 400 days behind, so that a new fixture behaves like an old one. Nothing is collected, so tombstones stay.
settings=(--set node.clock_offset_ms=-34560000000 --set repair.collect_period_ms=0)
start() {
    for node; do
        "$program" serve --config "$node.toml" "${settings[@]}" >>"$node.log" 2>&1 &
        pids[$node]=$!
    done
}
stop() {
    for node in "${@:2}"; do
        kill "-$1" "${pids[$node]}"
        wait "${pids[$node]}" || true
        unset "pids[$node]"
    done
}
at() { "$program" --timeout 60s --node "127.0.0.1:${ports[$1]}" "${@:2}"; }
patiently() {
    for _ in $(seq 300); do if "$@" >/dev/null 2>&1; then return; fi; sleep 1; done
    "$@"
}
supports() { "$program" "$1" --help | grep -e "$2" >/dev/null; }

start a b c
patiently at a keyspace create plain
patiently at a plugin push cart.wasm --name cart
create() { at a keyspace create "$1" --policy "$2" "${@:3}"; }
create latest lww
create carts resolver:cart --write-back-never
create registers resolver:mv-register --write-back-never
create counters lattice:pn-counter
create sets lattice:or-set
create maps lattice:lww-map
create documents lattice:automerge
create single siblings --n 1 --r 1 --w 1
create single-counters lattice:pn-counter --n 1 --r 1 --w 1

at a put plain one first --blind --content-type text/plain
at a put plain one second --read-first --content-type text/plain
at a put plain conflict left --blind
at b put plain conflict right --blind
at a get plain conflict --siblings --read ALL --context-file fixture/contexts/conflict
at c put plain conflict unseen --blind
at a put plain deleted value --blind
at b del plain deleted --read-first
at a put plain expired value --blind --ttl 1d
# The command line of 7e2c27e refuses more than a year.
at a put plain lasting value --blind --ttl 36000d || true
at a put latest one old --blind
at b put latest one new --read-first
at a get latest one --read ALL --context-file fixture/contexts/latest
at a put latest deleted value --blind
at a del latest deleted --read-first
patiently at a put carts ada '{"milk":2}' --blind
at b put carts ada '{"tea":1}' --blind
at a put registers one left --blind
at b put registers one right --blind
for number in $(seq 40); do patiently at a apply counters visits "+$number"; done
patiently at b apply counters visits -- -20
at a apply counters deleted +1
at a del counters deleted --read-first
at a apply counters to-delete +1
at a get counters to-delete --read ALL --context-file fixture/contexts/counter >/dev/null
patiently at a apply sets one '{"add":["milk","tea","rye"]}'
patiently at b apply sets one '{"remove":"tea"}'
patiently at a apply maps one '{"set":{"name":"Ada","age":36}}'
patiently at b apply maps one '{"remove":"age"}'
patiently at a put documents one --file "$documents/base.automerge"
patiently at b put documents one --file "$documents/js-2.0.0-changes.automerge"
if supports put --sort; then
    for sort in 1 2; do at a put plain partition "item $sort" --sort $sort --blind; done
fi
has_ancestors() { "$program" keyspace create --help | grep -e --ancestors >/dev/null; }
if has_ancestors; then
    create edits json-merge --write-back-never
    patiently at a put edits one '{"milk":1,"tea":1}' --blind
    at a get edits one --read ALL --context-file base-context >/dev/null
    cp base-context other-context
    at a put edits one '{"milk":1}' --context-file base-context
    at b put edits one '{"eggs":6,"milk":1,"tea":1}' --context-file other-context
fi
# More than a memtable holds, so that what came before is in a table and what follows is in a log.
filler=$(printf '%01900d' 0)
for _ in $(seq 600); do at a put latest filler "$filler" --blind 2>/dev/null; done

# While c is down: a keyspace that c does not know, and hints. With one copy of each key, some keys exist only as hints.
stop KILL c
create late resolver:lww --write-back-never
at a put late one value --blind
at a put plain missed value --blind
at a apply counters visits +100
at a apply sets one '{"add":"oats"}'
for number in $(seq 9); do
    patiently at a put single "$number" "value $number" --blind
    patiently at a apply single-counters "$number" "+$number"
done
stop TERM a
stop KILL b

# c alone: concurrent operations, and in a release that allows it a change of the catalog that the others lack.
start c
patiently at c apply counters visits +1000 --write ONE
patiently at c apply sets one '{"add":"figs"}' --write ONE
at c keyspace set plain --siblings-max 7 || true
stop TERM c

for node in a b c; do
    mkdir fixture/$node
    cp $node.toml fixture/
    cp $node/CURRENT $node/MANIFEST-* $node/*.sst fixture/$node/
    find $node -maxdepth 1 -name "*.val" -exec cp {} fixture/$node/ \;
    # Spare logs are left out, and so is most of the preallocated end of the others.
    floor=$("$program" --json inspect manifest $node | grep -o '"log_floor": *[0-9]*' | grep -o '[0-9]*$')
    for log in "$node"/*.wal; do
        if ((10#$(basename "$log" .wal) >= floor)); then perl -0777 -pe 's/\0+\z/"\0" x 4096/e' "$log" >"fixture/$log"; fi
    done
    [ ! -e $node/OWNER ] || cp $node/OWNER fixture/$node/
done

# Each line of `answers` holds the arguments of a command, a tab, and the JSON that the release printed.
settings=(--set repair.collect_period_ms=0)
start a b c
answer() { printf '%s\t%s\n' "$*" "$(at a --json "$@" | tr -d '\n' || true)" >>fixture/answers; }
for type in counters/visits sets/one maps/one documents/one; do
    for node in a b c; do patiently at $node query "${type%/*}" "${type#*/}" --read ALL --strict; done
done
for number in $(seq 9); do
    patiently at a get single "$number" --strict
    patiently at a query single-counters "$number" --strict
    answer get single "$number" --strict
    answer query single-counters "$number" --strict
done
patiently at a get late one --read ALL --strict
patiently at a get carts ada --read ALL --strict
patiently at a get registers one --read ALL --strict
for key in plain/{one,conflict,deleted,expired,lasting,missed} latest/{one,deleted} carts/ada registers/one late/one; do
    answer get "${key%/*}" "${key#*/}" --read ALL --strict
    answer get "${key%/*}" "${key#*/}" --read ALL --strict --siblings
done
for key in counters/{visits,deleted,to-delete} sets/one maps/one documents/one; do
    answer query "${key%/*}" "${key#*/}" --read ALL --strict
done
if supports put --sort; then
    for sort in 1 2; do answer get plain partition --sort $sort --read ALL --strict; done
fi
if has_ancestors; then
    patiently at a get edits one --read ALL --strict
    answer get edits one --read ALL --strict
    answer keyspace show edits
fi
for keyspace in plain latest carts registers counters sets maps documents single single-counters late; do
    answer keyspace show $keyspace
done
stop TERM a b c

mkdir -p "$here/releases/$commit"
tar --create --sort=name --owner=0 --group=0 --numeric-owner -C fixture . | gzip -9n >"$here/releases/$commit/data.tar.gz"
