package inventorydb

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/scap"
)

func TestScanCountsWhileItsContentIsCurrent(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, _ := h.start(t)
	putContent := func(text string) (checksum string) {
		content := &scap.Content{SHA256: fleet.Sum([]byte(text)).String(), Profiles: []string{"cis"}}
		content.Manifest = content.SHA256
		h.putOnlyVersion(fleet.HardeningContentType, "ds.xml", content.Encode())
		return content.SHA256
	}

	scan := inventoryspec.ScapSummary{Profile: "cis", Content: "ds.xml", ContentSHA256: putContent("old rules")}
	h.send(t, f, "web1", parts{inventoryspec.ScapSummaryType: one(scan)})
	h.want(t, f, "SELECT Profile FROM scap_summary", "", "cis")

	putContent("new rules")
	h.want(t, f, "SELECT Profile FROM scap_summary", "", "cis ?web1")
}
