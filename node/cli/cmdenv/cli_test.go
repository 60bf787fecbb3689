package cmdenv

import (
	"encoding/json"
	"testing"

	"github.com/goccy/go-yaml"

	"fleet/node/cli/display"
	"fleet/node/operator"
)

// Terminal control sequences survive a round trip through YAML output.
func TestYAMLRoundTrip(t *testing.T) {
	for _, text := range []string{"a\x1bb\n", "a\u202eb", "\r\n", "x\x7f\u0085", "x\U000e0001", "1e9", "two\nlines\n", `\x1b`} {
		printed, err := EncodeResult(map[string]string{"Text": text}, FormYAML)
		if err != nil {
			t.Fatal(err)
		}
		var back map[string]string
		if err := yaml.Unmarshal([]byte(printed), &back); err != nil || back["Text"] != text || display.Escape(printed) != printed {
			t.Errorf("%q was printed as %q and read as %q (%v)", text, printed, back["Text"], err)
		}
	}
}

func TestJSONKeepsItsMeaning(t *testing.T) {
	in := map[string]string{"x": "a\u202eb\u0085c\x1bd\u2028\"\\ é😀\U000E0041"}
	text, err := EncodeResult(in, FormJSON)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range text {
		if operator.IsHostile(r) && r != '\n' && r < 0x10000 {
			t.Errorf("%U in %q", r, text)
		}
	}
	var out map[string]string
	if err := json.Unmarshal([]byte(text), &out); err != nil || out["x"] != in["x"] {
		t.Errorf("got %q, %v, want %q", out["x"], err, in["x"])
	}
}

func TestYAMLNumbers(t *testing.T) {
	text, err := EncodeResult(map[string]any{"a": []any{1.795319581554074e+09, 7}, "b": map[string]any{"c": 0.5, "d": "1e9"}}, FormYAML)
	if want := "a:\n- 1795319581.554074\n- 7\nb:\n  c: 0.5\n  d: \"1e9\"\n"; err != nil || text != want {
		t.Errorf("got %q, %v, want %q", text, err, want)
	}
}

func TestTextWidth(t *testing.T) {
	for text, want := range map[string]int{
		"": 0, "web1": 4, "é": 1, "e\u0301": 1, "日本": 4, "한국": 4, "ｆ": 2, "🚀": 2, "a\u200db": 2, "Ω": 1, "…": 1,
	} {
		if got := display.TextWidth(text); got != want {
			t.Errorf("%q: got %d, want %d", text, got, want)
		}
	}
	for _, tt := range []struct {
		text    string
		columns int
		want    string
	}{
		{"short", 80, "short"}, {"exactly", 7, "exactly"}, {"too long", 7, "too lo…"}, {"too  long", 6, "too…"},
		{"日本日本", 8, "日本日本"}, {"日本日本", 7, "日本日…"}, {"日本日本", 6, "日本…"},
	} {
		if got := display.CutWidth(tt.text, tt.columns); got != tt.want {
			t.Errorf("%q in %d: got %q, want %q", tt.text, tt.columns, got, tt.want)
		}
	}
}
