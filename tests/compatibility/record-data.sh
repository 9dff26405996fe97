#!/usr/bin/env bash
# Records the data fixtures of a release: tests/compatibility/record-data.sh PROGRAM VERSION [COMMIT]
#
# PROGRAM is the released program, and COMMIT, by default HEAD, is its source. For each fixture, the script fills three nodes of
# PROGRAM on 127.0.0.1:27401-27603, saves their directories, starts them again, and saves what the release itself answers.
# data.rs replays the results in releases/VERSION on the current build. An existing fixture is kept.
#
#   data.tar.gz          every policy, stopped with undelivered hints and unequal catalogs
#   datacenters.tar.gz   two datacenters with ancestors, value files and a conflict log, and two backups of them
#   documents.tar.gz     diverged documents, atomic keys, Yjs, remembered request ids, a change feed and a backup
#   attempts.tar.gz      abandoned attempts, siblings that wait, logged merges, and two backups in parts. It needs curl.
set -euo pipefail

program=$(realpath "$1")
version=$2
commit=${3:-HEAD}
here=$(dirname "$(realpath "$0")")
documents=$here/../../plugins/automerge/tests/data
work=$(mktemp -d)
declare -A pids=() ports=([a]=27401 [b]=27402 [c]=27403)
trap 'kill -KILL "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"
mkdir -p fixture/contexts
git -C "$here" show "$commit:plugins/artifacts/template-cart.wasm" >cart.wasm

declare -A datacenters=()
configure() {
    for node in a b c; do
        {
            printf '[node]\nname = "%s"\n[storage]\ndir = "%s"\nmemtable_mb = 1\nlog_file_mb = 1\n' $node $node
            printf '[cluster]\nname = "fixture"\nsecret = "the secret of the data fixtures"\n'
            for member in a b c; do
                printf '[[cluster.members]]\nname = "%s"\nclient_address = "127.0.0.1:%s"\npeer_address = "127.0.0.1:%s"\n' \
                    $member "${ports[$member]}" $((ports[$member] + 100))
                if [ -n "${datacenters[$member]:-}" ]; then printf 'datacenter = "%s"\n' "${datacenters[$member]}"; fi
            done
        } >$node.toml
    done
}

# The clocks begin 400 days behind, so that a new fixture behaves like an old one. Nothing is collected, so tombstones stay.
clock_offset_ms=-34560000000
settings=(--set "node.clock_offset_ms=$clock_offset_ms" --set repair.collect_period_ms=0)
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
save_directories() {
    for node in a b c; do
        mkdir fixture/$node
        cp $node.toml fixture/
        cp $node/CURRENT $node/MANIFEST-* $node/*.sst fixture/$node/
        find $node -maxdepth 1 -name "*.val" -exec cp {} fixture/$node/ \;
        # Spare logs are left out.
        floor=$("$program" --json inspect manifest $node | grep -o '"log_floor": *[0-9]*' | grep -o '[0-9]*$')
        for log in "$node"/*.wal; do
            if ((10#$(basename "$log" .wal) >= floor)); then cp "$log" "fixture/$log"; fi
        done
        [ ! -e $node/OWNER ] || cp $node/OWNER fixture/$node/
    done
}
save_clock() { echo $((($(date +%s) + 1) * 1000 + clock_offset_ms)) >fixture/clock-ms; }
pack() {
    local archive=$here/releases/$version/$1
    mkdir -p "$(dirname "$archive")"
    [ -e "$archive" ] || tar --create --sort=name --owner=0 --group=0 --numeric-owner -C fixture . | gzip -9n >"$archive"
}

configure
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
# The command line of 0.1.0 refuses more than a year.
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

save_directories

# Each line of `answers` holds the arguments of a command, a tab, and the JSON that the release printed.
settings=(--set repair.collect_period_ms=0)
start a b c
answers=fixture/answers
answer() { printf '%s\t%s\n' "$*" "$(at a --json "$@" | tr -d '\n' || true)" >>"$answers"; }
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
pack data.tar.gz

supports dev --datacenters || exit 0
mkdir -p datacenters/fixture
cd datacenters
datacenters=([a]=eu [b]=eu [c]=us)
settings+=(--set "node.clock_offset_ms=$clock_offset_ms")
configure
start a b c
copies=(--copies "eu=2,us=1")
patiently create plain siblings "${copies[@]}" --compaction leveled
# Each node and the backup store an uploaded module, so this is the smallest one that is not built in.
patiently at a plugin push "$here/../../plugins/artifacts/7e2c27e/lww.wasm" --name newest
patiently create logged resolver:newest "${copies[@]}" --conflict-log 30d --write-back-delay 1s
create edits json-merge "${copies[@]}" --write-back-never
create counters lattice:pn-counter "${copies[@]}"
create european lww --copies eu=2

at a put plain large "$(seq -s '' 3000)" --blind --write ALL
at a put plain conflict left --blind --write ALL --content-type text/plain
at c put plain conflict right --blind --write ALL --ttl 36000d
at a put plain partition item --sort 1 --blind --write ALL
at a put plain deleted value --blind --write ALL
at a put european one value --blind --write ALL
patiently at a apply counters visits +5 --write ALL
at a put logged one dropped --blind --write ALL
at c put logged one kept --blind --write ALL
# This also waits for the write-back, which would otherwise change the answers after a restore.
find_entry() {
    at a get logged one --read ALL
    at a --json get logged one --siblings --read ALL | grep merged_from || return
    at a --json conflicts log logged | perl -0777 -ne '/"id": *"([^"]+)"/ or exit 1; print $1' >fixture/log-entry
}
patiently find_entry
# Only with the ancestor does the merge know that the tea was removed.
at a put edits one '{"milk":1,"tea":1}' --blind --write ALL
at a get edits one --read ALL --context-file base-context
cp base-context other-context
at a put edits one '{"milk":1}' --context-file base-context --write ALL
at c put edits one '{"eggs":6,"milk":1,"tea":1}' --context-file other-context --write ALL
at a backup create fixture/backup
for node in a b c; do at $node node flush; done
at a del plain deleted --read-first --write ALL
patiently at c apply counters visits +2 --write ALL
at a backup create fixture/backup

# This write has not reached the other datacenter, and is in no backup.
stop KILL c
at a put plain missed value --blind --write LOCAL_QUORUM
stop TERM a b
save_directories
# This fails if a node has no value file.
ls fixture/{a,b,c}/*.val
save_clock

answer_for_keys() {
    patiently at a query counters visits --read ALL --strict
    patiently at a get edits one --read ALL --strict
    answer query counters visits --read ALL --strict
    answer get plain partition --sort 1 --read ALL --strict
    for key in plain/{conflict,deleted,missed} european/one logged/one edits/one; do
        answer get "${key%/*}" "${key#*/}" --read ALL --strict
    done
}
start a b c
answer_for_keys
answer get plain missed --read LOCAL_QUORUM --strict
answer conflicts show logged "$(cat fixture/log-entry)"
for keyspace in plain logged edits european; do answer keyspace show $keyspace; done
stop TERM a b c

rm -r a b c
answers=fixture/restored-answers
start a b c
patiently at a backup restore fixture/backup
answer_for_keys
stop TERM a b c
pack datacenters.tar.gz

supports put --refuse-overlap || exit 0
mkdir -p ../documents/fixture
cd ../documents
datacenters=()
configure
start a b c
patiently create documents json-merge
create atomic atomic
create notes yjs
create counters pn-counter
create sets or-set
create fed lww --change-feed 24h
is_ready() { at a --json keyspace show "$1" | grep '"waiting": *\[\]'; }
for keyspace in documents notes counters sets; do patiently is_ready $keyspace; done

# In each update, one Yjs client inserts its number into the text "t".
for client in 1 2 3; do printf '\1\1%b\0\4\1\1t\1%s\0' "\\0$client" $client >fixture/update-$client; done
# Each key exists twice, so that a test finds it untouched both before and after `cluster finalize`.
keys=(before after)
for key in "${keys[@]}"; do
    mkdir "fixture/$key"
    # The tea is added and removed, so only its edit id keeps a resent put from adding it again.
    at a put documents "$key" '{"milk":1,"oats":1,"rye":1}' --blind --write ALL
    at a get documents "$key" --read ALL --context-file "fixture/$key/resent"
    cp "fixture/$key/resent" "fixture/$key/editor"
    cp "fixture/$key/resent" context
    at a put documents "$key" '{"milk":1,"oats":1,"rye":1,"tea":1}' --context-file context --write ALL
    at a patch documents "$key" '{"tea":null}' --write ALL
    # This put is merged, so the editor's context does not cover the stored version.
    at a put documents "$key" '{"milk":2,"oats":1,"rye":1}' --context-file "fixture/$key/editor" --write ALL

    at a put atomic "$key" first --if-absent
    at a get atomic "$key" --context-file "fixture/$key/outdated"
    at b put atomic "$key" second --read-first --if-unchanged
    at a put atomic "$key-deleted" value --if-absent
    at a del atomic "$key-deleted" --read-first
    at a apply notes "$key" --file fixture/update-1 --write ALL
    echo "$key" | md5sum | head -c 32 >"fixture/$key/request-id"
    at a apply counters "$key" +5 --request-id "$(cat "fixture/$key/request-id")" --ttl 36000d --write ALL
    at a apply sets "$key" '{"add":["milk","tea"]}' --write ALL
    at a get sets "$key" --read ALL --context-file "fixture/$key/set" >/dev/null
done
at a put fed removed value --blind --write ALL
at a changes fed --cursor-file cursor
for key in "${keys[@]}"; do cp cursor "fixture/$key/"; done
at a put fed changed value --blind --write ALL
at a del fed removed --read-first --write ALL
at a backup create fixture/backup --keyspace documents --keyspace atomic --keyspace notes
for node in a b c; do at $node node flush; done

# Each side removes a field, and then makes more edits than a version keeps ancestors. So only a pin keeps the base
# that their join needs.
diverge() {
    for key in "${keys[@]}"; do
        patiently at "$1" patch documents "$key" "{\"$2\":null}" --write "$3"
        for number in $(seq 40); do at "$1" patch documents "$key" "{\"$1\":$number}" --write "$3"; done
    done
}
stop KILL c
diverge a oats QUORUM
for key in "${keys[@]}"; do
    at a put atomic "$key" third --read-first --if-unchanged
    at a get atomic "$key" --context-file "fixture/$key/current"
done
stop TERM a
stop KILL b
start c
diverge c rye ONE
for key in "${keys[@]}"; do
    patiently at c apply notes "$key" --file fixture/update-2 --write ONE
    patiently at c apply sets "$key" '{"add":"figs"}' --write ONE
done
stop TERM c
save_directories
save_clock

start a b c
for keyspace in documents notes counters sets; do patiently is_ready $keyspace; done
for key in "${keys[@]}"; do
    answers=fixture/$key/answers
    patiently at a get documents "$key" --read ALL --strict
    answer get atomic "$key"
    answer get atomic "$key-deleted"
    for keyspace in notes counters sets; do answer query $keyspace "$key" --read ALL --strict; done
    for keyspace in documents atomic notes counters sets fed; do answer keyspace show $keyspace; done
done
stop TERM a b c
pack documents.tar.gz

# Releases before 0.1.4 did not cancel abandoned attempts.
if [[ $version == 0.1.[0-3] ]]; then exit 0; fi
mkdir -p ../attempts/fixture
cd ../attempts
configure
start a b c
patiently create plain siblings
create latest lww
create documents json-merge
create texts text-merge
create counters pn-counter
create sets or-set
for keyspace in documents texts counters sets; do patiently is_ready $keyspace; done
back_up() { for part in 0 1; do at a backup create fixture/backup --job "$1" --part $part/2; done; }
# Sends a request for a key to a node: http NODE METHOD KEYSPACE KEY QUERY CURL_OPTION...
http() { curl -fsS -X "$2" "http://127.0.0.1:${ports[$1]}/v1/keyspaces/$3/keys/$4?$5" "${@:6}"; }

for number in $(seq 20); do at a put plain "$number" "first $number" --blind --write ALL; done
for key in once deleted waiting; do at a put documents $key '{"items":[]}' --blind --write ALL; done
at a put texts once $'one\n' --blind --write ALL
back_up first
for number in $(seq 5); do at a put plain "$number" "second $number" --read-first --write ALL; done
at a del plain 20 --read-first --write ALL
at a apply counters once +10 --write ALL
for key in logged logged-deleted; do
    at a put documents $key '{"price":1}' --blind --write ALL
    at a get documents $key --read ALL --context-file context
    cp context other-context
    at a put documents $key '{"price":5}' --context-file context --write ALL
    at a put documents $key '{"price":7}' --context-file other-context --write ALL
done
at a del documents logged-deleted --read-first --write ALL
back_up second
at a get documents waiting --read ALL --context-file editor
text_context=$(http a GET texts once read=all -o /dev/null -w '%header{merganser-context}')
for node in a b c; do at $node node flush; done

# Sends the same writes each time: attempts NODE QUERY
attempts() {
    local key patch=(-H 'Content-Type: application/json-patch+json' -d '[{"op":"add","path":"/items/-","value":"tea"}]')
    for key in once deleted; do
        patiently http "$1" PUT plain $key "blind&$2" -H "Idempotency-Key: $key" -d attempt
        patiently http "$1" PUT latest $key "blind&$2" -H "Idempotency-Key: $key" -d attempt
        patiently http "$1" PATCH documents $key "$2" -H "Idempotency-Key: $key" "${patch[@]}"
        patiently http "$1" POST counters $key/apply "$2" -H "Idempotency-Key: $key" -d +1
        patiently http "$1" POST sets $key/apply "$2" -H "Idempotency-Key: $key" -d '{"add":"tea"}'
    done
    patiently http "$1" PUT texts once "$2" -H 'Idempotency-Key: once' -H "Merganser-Context: $text_context" \
        --data-binary $'one\ntwo\n'
}
# The first attempts reach only c, and their retries only a and b. An editor changes sides too.
stop TERM a b
began=$SECONDS
attempts c write=one
patiently at c patch documents waiting '{"c":1}' --write ONE
patiently at c put documents waiting '{"items":["milk"]}' --context-file editor --write ONE
stop KILL c
start a b
for keyspace in documents texts; do patiently at a get $keyspace once; done
attempts a "retry_of_ms_ago=$(((SECONDS - began + 1) * 1000))"
for keyspace in plain latest documents counters sets; do at a del $keyspace deleted --read-first; done
at a patch documents once '{"a":1}'
at a patch documents waiting '{"a":1}'
at a put documents waiting '{"items":["milk","rye"]}' --context-file editor
at a --json get documents waiting --siblings >fixture/waiting-siblings || true
stop TERM a b
save_directories
save_clock
pack attempts.tar.gz
