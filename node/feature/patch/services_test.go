package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/textlist"
	"fleet/node/system/service"
)

const listedInhibitors = `a(ssssuu) 3 "sleep:shutdown" "backup --password x" "a \"reason\"" "block" 0 41 "shutdown" "upgrades" "" "delay" 0 42 "idle" "player" "" "block" 0 43`

func TestInhibitors(t *testing.T) {
	same(t, "holders", textlist.Abbreviate(parseInhibitors(listedInhibitors)), "backup (PID 41)")
}

func FuzzSystemdOutput(f *testing.F) {
	f.Add(listedInhibitors)
	f.Add("Id=a\nActiveState=failed\n\nId=b\n")
	f.Fuzz(func(t *testing.T, out string) {
		if len(parseInhibitors(out)) > strings.Count(out, `"block"`) || len(service.ParseUnits(out)) > strings.Count(out, "Id=") {
			t.Error("it finds more than there is")
		}
	})
}
