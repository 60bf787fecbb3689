package lazyregexp

import (
	"os"
	"testing"
)

func TestOnlyTestBinariesCompileImmediately(t *testing.T) {
	defer func(args []string) { os.Args = args }(os.Args)
	for binary, want := range map[string]bool{"fleet": false, "x.test": true, "x.test.exe": true} {
		t.Run(binary, func(t *testing.T) {
			defer func() {
				if got := recover() != nil; got != want {
					t.Errorf("panicked %t, want %t", got, want)
				}
			}()
			os.Args = []string{binary}
			New("(")
		})
	}
}
