package patch

import "testing"

func TestErrorSummaryLeavesOutProgress(t *testing.T) {
	const stderr = `Updating and loading repositories:
 lab                                    100% | 984.9 KiB/s |   2.0 KiB |  00m00s
Repositories loaded.
Total size of inbound packages is 6 KiB. Need to download 6 KiB.
After this operation, 0 B extra will be used (install 15 B, remove 15 B).
--------------------------------------------------------------------------------
Running transaction
[1/3] Prepare transaction               100% |  22.0   B/s |   2.0   B |  00m00s
>>> Running %pre scriptlet: app-0:2-1.noarch
>>> Error in %pre scriptlet: app-0:2-1.noarch
Transaction failed: Rpm transaction failed.
`
	const want = ">>> Error in %pre scriptlet: app-0:2-1.noarch; Transaction failed: Rpm transaction failed."
	if got := ErrorSummary(stderr); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
