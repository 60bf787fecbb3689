package run

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// Shorten keeps at most limit bytes of each stream of an invocation. Invocations that
// differ only in the removed part stay in different groups.
func Shorten(i *fleet.InvocationEvent, limit int) {
	for _, o := range []*fleet.OutputText{&i.Stdout, &i.Stderr} {
		text := Text(*o)
		if len(text) <= limit {
			continue
		}

		if !o.Truncated {
			o.Digest = fleet.Sum([]byte(text)).String()
		}
		o.Text = ""
		o.Bytes = []byte(text[:limit])
		o.Truncated = true
	}
}

// styling matches the sequences that set colors, erase a line or reset the character set.
var styling = lazyregexp.New(`\x1b(\[[0-9;:]*[mK]|\(B)`)

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// Plain prepares output for a display that is not a terminal: it removes color codes,
// and turns carriage returns into line breaks. The caller must escape other control characters.
func Plain(output string) string {
	return lineEnds.Replace(styling.ReplaceAllString(strings.ToValidUTF8(output, "\ufffd"), ""))
}
