package inventory

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/spec/inventoryspec"
	"fleet/scripts/memcap"
)

func TestCustomLimits(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		var sparse strings.Builder // each row would get a cell for every attribute
		for i := range inventoryspec.MaxRows - 1 {
			fmt.Fprintf(&sparse, "{\"a%d\": 1},\n", i)
		}
		for rows, want := range map[string]string{
			sparse.String():             "line 51: more than 50 attributes",
			strings.Repeat("[", 50_000): "line 1: nested more than 32 levels deep",
		} {
			if _, _, err := inventoryspec.ParseCustom([]byte(`{"TypeName": "Custom:A", "Content": [` + rows + "{}]}")); err == nil || err.Error() != want {
				t.Errorf("got %v, want %s", err, want)
			}
		}
	})
}
