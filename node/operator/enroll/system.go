package enroll

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
)

// maxClockOffset is the difference from which "fleet join" and "fleet doctor" report a clock.
const maxClockOffset = time.Minute

// surveyScript prepares the shell, and prints the fields of a system.
//
// The lock file is in /run, so it is missing only in the first run since the host booted. Any
// upload that exists then was left by a power loss.
const surveyScript = `
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
umask 077
[ -e ` + lockFile + ` ] || rm -f /usr/bin/.fleet-enroll.*
touch ` + lockFile + `
umask 022
cd /
echo "os=$(uname -s)"
echo "cpu=$(uname -m)"
echo "machine=$(cat /etc/machine-id 2>/dev/null)"
echo "installed=$(sha256sum /usr/bin/fleet 2>/dev/null | cut -d ' ' -f 1)"
echo "free=$(df -Pk /usr/bin | tail -n 1 | tr -s ' ' | cut -d ' ' -f 4)"
if [ -d /run/systemd/system ]; then echo init=systemd; fi
if ufw status 2>/dev/null | grep -q '^Status: active'; then echo firewall=ufw; fi
if firewall-cmd --state >/dev/null 2>&1; then echo firewall=firewalld; fi
echo "time=$(date +%s)"`

// goArchitectures translates the output of "uname -m" where Go has another name.
var goArchitectures = map[string]string{
	"x86_64":      "amd64",
	"aarch64":     "arm64",
	"armv7l":      "arm",
	"i686":        "386",
	"loongarch64": "loong64",
}

// A system is what a host's standard tools report, before it has a fleet binary.
type system struct {
	platform        string // such as "linux/amd64"
	machineID       string
	installedDigest string // SHA-256 of installedBinary, in hex; empty if there is none
	freeBytes       int64  // beside installedBinary
	firewall        string // the active one, if any; see firewallScripts
	clock           time.Time
}

// survey fills in h.system, and rejects a system on which fleet cannot be installed.
func (h *host) survey(ctx context.Context) error {
	output, err := h.run(ctx, surveyScript)
	if err != nil {
		return err
	}
	h.system, err = parseSystem(output)
	return err
}

func parseSystem(output string) (system, error) {
	fields := map[string]string{}
	for line := range strings.Lines(output) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		fields[key] = value
	}

	if fields["os"] != "Linux" || fields["init"] != "systemd" {
		return system{}, fleet.Errorf(fleet.Invalid, "the host does not run Linux with systemd").
			WithHint("copy the binary to it, and use fleet join")
	}
	seconds, err := strconv.ParseInt(fields["time"], 10, 64)
	if err != nil {
		return system{}, fmt.Errorf("read the host's clock: %w", err)
	}
	freeKiB, err := strconv.ParseInt(fields["free"], 10, 64)
	if err != nil {
		return system{}, fmt.Errorf("read the host's free disk space: %w", err)
	}

	architecture := fields["cpu"]
	if translated, ok := goArchitectures[architecture]; ok {
		architecture = translated
	}
	return system{
		platform:        "linux/" + architecture,
		machineID:       fields["machine"],
		installedDigest: fields["installed"],
		freeBytes:       freeKiB << 10,
		firewall:        fields["firewall"],
		clock:           time.Unix(seconds, 0),
	}, nil
}

// checkClock checks a time that the host read at some point between sent and received. A slow
// connection therefore never counts as a wrong clock.
func checkClock(clock, sent, received time.Time) error {
	behind := sent.Sub(clock) > maxClockOffset
	ahead := clock.Sub(received) > maxClockOffset
	if !behind && !ahead {
		return nil
	}

	offset := clock.Sub(received).Round(time.Minute)
	return fleet.Errorf(fleet.Conflict, "its clock is %s this machine's", fleet.OffsetText(offset)).
		WithHint("correct the clock that is wrong: chronyc makestep, or timedatectl set-ntp true")
}
