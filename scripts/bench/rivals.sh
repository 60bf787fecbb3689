#!/usr/bin/env bash
# Times `hostname` on many loopback targets with fleet and with other tools, one after
# another on one machine. It requires root, to create a temporary user whose login shell
# reads no files. Tools that are not installed are skipped with a note. Each time is
# followed by its ratio to the bare server's.
#
#   TARGETS="100 200"   how many targets, one table row each
#   ROUNDS=5            runs per tool after one warm-up; the median is printed
#   FLEET=bin/fleet, SERF=serf   the programs
#   BEFORE=path         another fleet binary, for the column "before"
#   SETTLE=30           seconds between the start of a fleet and the first command;
#                       up to LIMIT more while it uses over half a core
#   LIMIT=120           seconds after which one try counts as failed
#   ONLY="fleet clush"  measure only these tools
set -euo pipefail
cd "$(dirname "$0")/../.."
unset "${!FLEET_@}"
fleet=${FLEET:-$PWD/bin/fleet}
serf=${SERF:-$(command -v serf || true)}
rounds=${ROUNDS:-5} limit=${LIMIT:-120} only=${ONLY:-bare fleet clush clush-warm pdsh ansible-raw ansible-command serf}
sshd=$(command -v sshd || echo /usr/sbin/sshd)
wants() { case " $only " in *" $1 "*) return 0 ;; esac; return 1; }
has() { command -v "$1" >/dev/null; }
if [ -n "${BEFORE:-}" ] && ! wants before; then only=${only/fleet/before fleet}; fi
if wants bare; then only="bare ${only/bare/}"; fi # the others are compared with it
for what in $only; do
	case $what in
	before) [ -x "${BEFORE:-}" ] || { echo "BEFORE must name a fleet binary" >&2; exit 1; } ;;
	bare | fleet | clush | clush-warm | pdsh | ansible-* | serf) ;;
	*) echo "ONLY: unknown tool $what" >&2; exit 1 ;;
	esac
done
[ "$(id -u)" = 0 ] || { echo "bench-rivals needs root: it creates a user for ssh" >&2; exit 1; }
[ -x "$fleet" ] || { echo "no $fleet: make build" >&2; exit 1; }
dir=$(mktemp -d "${TMPDIR:-/tmp}/fleet-rivals.XXXXXX")
user=fleetbench
pids=()
stop() { # stop the background processes and wait for them
	for pid in "${pids[@]:-}"; do [ -z "$pid" ] || kill "$pid" 2>/dev/null || true; done
	for pid in "${pids[@]:-}"; do [ -z "$pid" ] || wait "$pid" 2>/dev/null || true; done
	pids=()
}
cleanup() {
	stop
	if [ -f "$dir/made-user" ]; then userdel "$user" 2>/dev/null || true; fi
	rm -rf "$dir"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

chmod 755 "$dir"

# answers: how many targets answered, according to the output of the current tool.
answers() {
	awk -v what="$what" -v me="$(hostname)" '
		{ sub(/\r$/, "") }
		what == "bare" { if ($2 == "answers") n += $1; next }
		what == "fleet" || what == "before" { # "HOSTS (COUNT)", then their common output
			if ($0 == "  " me) n += group
			group = match($0, /\([0-9]+\)/) ? substr($0, RSTART + 1, RLENGTH - 2) : 1
			next
		}
		$NF == me { n++ }
		END { print n + 0 }' "$dir/out"
}

# median COMMAND...: prints the median run time in seconds, or the reason for a failure.
median() {
	local times=() i t
	for i in $(seq 0 "$rounds"); do
		local begin end
		begin=$(date +%s%N)
		if ! timeout "$limit" "$@" >"$dir/out" 2>"$dir/err"; then
			echo "failed"
			{ echo "--- $*"; tail -3 "$dir/err"; tail -3 "$dir/out"; } >&2
			return
		fi
		end=$(date +%s%N)
		if [ "$(answers)" -ne "$n" ]; then
			echo "incomplete ($(answers) of $n)"
			return
		fi
		[ "$i" = 0 ] || times+=("$(((end - begin) / 1000000))")
	done
	t=$(printf '%s\n' "${times[@]}" | sort -n | sed -n "$(((rounds + 1) / 2))p")
	printf '%d.%03d\n' $((t / 1000)) $((t % 1000))
}

await() { # retry COMMAND for up to a minute, plus half a second per target
	for _ in $(seq $((600 + 5 * n))); do
		if "$@" >/dev/null 2>&1; then return 0; fi
		kill -0 "${pids[-1]}" 2>/dev/null || break # the server has exited
		sleep 0.1
	done
	echo "not ready: $*" >&2
	return 1
}

# settle PID: hosts that joined at once exchange their records and first inventories.
settle() {
	local ticks=(awk '{ print $14 + $15 }' "/proc/$1/stat") before
	sleep "${SETTLE:-30}"
	for _ in $(seq 0 2 "$limit"); do
		before=$("${ticks[@]}")
		sleep 2
		if [ $(($("${ticks[@]}") - before)) -lt "$(getconf CLK_TCK)" ]; then return; fi
	done
	echo "$n targets, $what: measured while the fleet is still busy" >&2
}

ssh_targets() {
	if ! id "$user" >/dev/null 2>&1; then
		useradd -r -p '*' -M -d "$dir/home" -s /bin/sh "$user"
		touch "$dir/made-user"
	fi
	mkdir -p "$dir/home/.ssh" /run/sshd
	ssh-keygen -q -t ed25519 -N '' -f "$dir/host_key"
	ssh-keygen -q -t ed25519 -N '' -f "$dir/user_key"
	cp "$dir/user_key.pub" "$dir/home/.ssh/authorized_keys"
	chown -R "$user" "$dir/home"; chmod 700 "$dir/home" "$dir/home/.ssh"
	cat >"$dir/sshd_config" <<-END
		ListenAddress 127.0.0.1:2299
		HostKey $dir/host_key
		PidFile $dir/sshd.pid
		UsePAM no
		UseDNS no
		PasswordAuthentication no
		PrintMotd no
		PrintLastLog no
		MaxStartups 2000
		StrictModes no
		AllowUsers $user
	END
	cat >"$dir/ssh_config" <<-END
		Host *
		  HostName 127.0.0.1
		  User $user
		  Port 2299
		  IdentityFile $dir/user_key
		  IdentitiesOnly yes
		  StrictHostKeyChecking no
		  UserKnownHostsFile /dev/null
		  LogLevel ERROR
		  GSSAPIAuthentication no
	END
	"$sshd" -D -f "$dir/sshd_config" &
	pids+=($!)
	await test -f "$dir/sshd.pid" # written once the port is ours
	timeout 20 ssh -F "$dir/ssh_config" target1 true 2>"$dir/err" && return
	echo "ssh to the targets: $(tail -1 "$dir/err")" >&2
	return 1
}

echo "| targets | $(for w in $only; do printf '%s | ' "$w"; done)"
echo "|---|$(for _ in $only; do printf -- '---|'; done)"
(cd scripts/bench/testdata/bare && CGO_ENABLED=0 go build -o "$dir/bare" .)
for n in ${TARGETS:-100 200}; do
	row="| $n |"
	floor=
	for what in $only; do
		got="not installed"
		case $what in
		bare)
			mkfifo "$dir/hold"
			"$dir/bare" serve "$dir" "$n" <"$dir/hold" &
			pids+=($!)
			exec 9>"$dir/hold"
			await test -f "$dir/bare.addrs"
			got=$(median "$dir/bare" run "$dir")
			exec 9>&-
			stop; rm -f "$dir/hold" "$dir/bare.addrs"
			;;
		fleet | before)
			binary=$fleet
			[ "$what" = fleet ] || binary=$BEFORE
			"$binary" dev --nodes "$n" --dir "$dir/fleet" >"$dir/dev.log" 2>&1 &
			pids+=($!)
			if await test -f "$dir/fleet/env"; then
				got=$(
					. "$dir/fleet/env"
					settle "${pids[-1]}"
					median "$binary" run --all -- hostname
				)
			else
				got="failed"
			fi
			stop; rm -rf "$dir/fleet"
			;;
		clush | clush-warm | pdsh | ansible-*)
			if has "${what%%-*}" && has ssh && has "$sshd"; then
				[ -f "$dir/sshd_config" ] && rm -f "$dir"/*_key*
				ssh_targets
				list=$(seq -f 'target%g' 1 "$n")
				case $what in
				clush) got=$(median clush -w "target[1-$n]" -f 64 -o "-F $dir/ssh_config" hostname) ;;
				clush-warm) # the warm-up opens a connection to each target, and ControlPersist keeps it
					printf '  %s\n' "ControlMaster auto" "ControlPersist $limit" "ControlPath $dir/%n.control" >>"$dir/ssh_config"
					got=$(median clush -w "target[1-$n]" -f 64 -o "-F $dir/ssh_config" hostname)
					for target in $list; do ssh -F "$dir/ssh_config" -O exit "$target" 2>/dev/null || true; done
					;;
				pdsh) got=$(PDSH_SSH_ARGS="-F $dir/ssh_config %h" median pdsh -R ssh -f 64 -w "target[1-$n]" hostname) ;;
				*)
					printf '%s\n' "$list" >"$dir/inventory"
					got=$(ANSIBLE_SSH_ARGS="-F $dir/ssh_config" ANSIBLE_LOCAL_TEMP="$dir/ansible" ANSIBLE_HOME="$dir/ansible" \
						median ansible all -i "$dir/inventory" -f 64 -m "${what#ansible-}" -a hostname \
						-e ansible_python_interpreter=/usr/bin/python3)
					;;
				esac
				stop
			fi
			;;
		serf)
			if has "$serf"; then
				for i in $(seq 1 "$n"); do
					address=127.0.$((2 + (i - 1) / 250)).$((1 + (i - 1) % 250))
					"$serf" agent -node="s$i" -bind="$address:7946" -rpc-addr="$address:7373" -join=127.0.2.1:7946 \
						-event-handler='query:hostname=hostname' -log-level=err >/dev/null 2>&1 &
					pids+=($!)
					[ "$i" = 1 ] && await "$serf" members -rpc-addr=127.0.2.1:7373
				done
				all() { [ "$("$serf" members -rpc-addr=127.0.2.1:7373 -status=alive | wc -l)" = "$n" ]; }
				if await all; then
					sleep "${SETTLE:-30}" # until the joins have left the gossip queues
					# A query always lasts until its timeout, so stop the clock at the last response.
					got=$(median bash -c 'grep -m "$1" ^Response < <("${@:2}")' bash "$n" \
						"$serf" query -rpc-addr=127.0.2.1:7373 -no-ack hostname)
				else
					got="members do not find each other"
				fi
				stop
			fi
			;;
		esac
		case $what:$got in
		bare:[0-9]*) floor=$got ;;
		*:[0-9]*) [ -z "$floor" ] || got+=$(awk "BEGIN { printf \" (%.1fx)\", $got / $floor }") ;;
		esac
		row+=" $got |"
		echo "$n targets, $what: $got" >&2
	done
	echo "$row"
done
