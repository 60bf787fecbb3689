package eventcmd

import (
	"regexp"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestDeliveryStatus(t *testing.T) {
	v := &fleet.NotificationView{Name: "hook", Sent: 1, LastSent: 10, Failures: []fleet.DeliveryFailureView{
		{Since: 20, Until: 30, Dropped: true, Attempts: 8, Error: "400 \x1b[2J", FirstSeq: 7, LastSeq: 9},
	}}
	var out strings.Builder
	writeNotification(&out, v)
	if !regexp.MustCompile(`(?s)status +dropping since .*dropped +8 +7-9 +400 \\x1b`).MatchString(out.String()) {
		t.Error(out.String())
	}
	v.LastSent = 40
	if status, _ := deliveryStatus(v); status != "ok" {
		t.Errorf("after a later delivery: %s", status)
	}
}
