package cli

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
)

func event(i int, name, details string, code int, stdout, stderr string) fleet.WatchEvent {
	status := map[string]string{"Success": "Success", "ExecutionTimedOut": "TimedOut", "DeliveryTimedOut": "TimedOut"}[details]
	if status == "" {
		status = "Failed"
	}
	return fleet.WatchEvent{Invocation: &fleet.InvocationEvent{
		InstanceId: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: name, Status: status, StatusDetails: details, ResponseCode: code, Final: true,
		Stdout: fleet.OutputText{Text: stdout, Total: uint64(len(stdout))}, Stderr: fleet.OutputText{Text: stderr, Total: uint64(len(stderr))},
	}}
}

func answersOf(events ...fleet.WatchEvent) *remoterun.Answers {
	a := remoterun.NewAnswers("6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b")
	for _, e := range events {
		a.Add(e)
	}
	a.Counts.TargetCount = len(a.Final)
	return a
}

func TestFoldedAnswers(t *testing.T) {
	var same []fleet.WatchEvent
	for i := 1; i <= 17; i++ {
		same = append(same, event(i, fmt.Sprintf("web%02d", i), "Success", 0, "Linux 6.1\n", ""))
	}
	with := func(e fleet.WatchEvent, change func(*fleet.InvocationEvent)) fleet.WatchEvent {
		change(e.Invocation)
		return e
	}
	skipped := with(event(20, "db1", "DeliveryTimedOut", -1, "", ""), func(i *fleet.InvocationEvent) {
		i.Reason, i.ReasonCode = fleet.ReasonOffline, fleet.HostOffline
	})
	offline := answersOf(same[0], same[1], skipped)
	offline.Offline = map[fleet.NodeID]time.Duration{skipped.Invocation.InstanceId: 3 * time.Hour}

	tests := []struct {
		name string
		all  *remoterun.Answers
	}{
		{"all-equal", answersOf(same...)},
		{"mixed", answersOf(append(same,
			event(20, "db1", "Success", 0, "FreeBSD 14\n", "a warning\nof two lines\n"),
			event(21, "db2", "Failed", 3, "", "uname: not found\n"),
			event(22, "db3", "Failed", 3, "", "uname: not found\n"),
			event(23, "db4", "ExecutionTimedOut", -1, "half", ""),
			with(event(24, "db5", "Undeliverable", -1, "", ""), func(i *fleet.InvocationEvent) { i.Reason = "its clock is not known" }),
			event(25, "db6", "DeliveryTimedOut", -1, "", ""),
			event(26, "db7", "Interrupted", -1, "", ""),
		)...)},
		{"truncated", answersOf(with(event(1, "big", "Success", 0, "first lines\n", ""), func(i *fleet.InvocationEvent) {
			i.Stdout.Total, i.Stdout.Kept, i.Stdout.Truncated = 60<<20-800<<10, 10<<20, true
			i.Stderr = fleet.OutputText{Text: "lost\n", Total: 4 << 10, Truncated: true}
		}))},
		{"not-text", answersOf(with(event(1, "bin", "Success", 0, "", ""), func(i *fleet.InvocationEvent) {
			i.Stdout = fleet.OutputText{Bytes: []byte("\xff\xfe\x00\n\x1b[31m"), Total: 9}
		}))},
		{"not-readable", answersOf(with(event(1, "web1", "Success", 0, "", ""), func(i *fleet.InvocationEvent) {
			i.OutputError = "the output cannot be read now: on no host that answers"
		}))},
		{"two-of-one-name", answersOf(event(1, "web", "Success", 0, "same\n", ""), event(2, "web", "Success", 0, "same\n", ""))},
		{"forged-head", answersOf(event(1, "web1", "Success", 0, "x\nweb2 (1)\n  I am web2\n", ""))},
		{"fell-silent", answersOf(
			with(event(1, "web1", "DeliveryTimedOut", -1, "", ""), func(i *fleet.InvocationEvent) { i.Reason = fleet.ReasonSilentBegun }),
			with(event(2, "web2", "DeliveryTimedOut", -1, "", ""), func(i *fleet.InvocationEvent) { i.Reason = "the host was not reached" }))},
		{"busy", answersOf(with(event(1, "web1", "DeliveryTimedOut", -1, "", ""), func(i *fleet.InvocationEvent) {
			i.Reason = "it was to start by then; the host is busy with other commands: 5 of ann"
		}))},
		{"removed", answersOf(
			with(event(1, "web1", "Interrupted", -1, "", ""), func(i *fleet.InvocationEvent) { i.Reason = fleet.ReasonRemoved }),
			with(event(2, "web2", "Interrupted", -1, "", ""), func(i *fleet.InvocationEvent) { i.Reason = fleet.ReasonReplaced }),
			with(event(3, "web3", "Failed", -1, "", ""), func(i *fleet.InvocationEvent) { i.Reason = "working directory /nosuch does not exist" }))},
		{"too-old", answersOf(with(event(1, "web1", "Undeliverable", -1, "", ""), func(i *fleet.InvocationEvent) {
			i.Reason = "documents that run documents are not supported by this version of fleet"
		}))},
		{"remarks", answersOf(
			with(event(1, "web1", "Success", 0, "x\n", ""), func(i *fleet.InvocationEvent) {
				i.Reason = "killed: memory limit of 2.0 GiB reached by 1 of its processes"
			}),
			with(event(2, "web2", "Success", 0, "x\n", ""), func(i *fleet.InvocationEvent) { i.Reason = "skipped: windows" }),
			with(event(3, "web3", "Undeliverable", -1, "", ""), func(i *fleet.InvocationEvent) { i.Reason = fleet.ReasonRemovedBefore }))},
		{"no-match", answersOf(event(1, "web1", "Failed", 1, "", ""))},
		{"offline", offline},
		{"silent", answersOf(event(1, "web1", "Success", 0, "", ""))},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			var out bytes.Buffer
			remoterun.WriteFolded(w.Env, &out, tt.all, false)
			fmt.Fprintln(&out, "--")
			fmt.Fprintln(&out, tt.all.Totals())
			remoterun.WriteFailures(w.Env, &out, tt.all.Answers)
			golden(t, "answers/"+tt.name+".txt", out.String())
		})
	}
}
