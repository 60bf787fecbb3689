package lazyregexp

import (
	"os"
	"strings"
	"testing"
)

func TestOnlyTestBinariesCompileImmediately(t *testing.T) {
	defer func(args []string) { os.Args = args }(os.Args)
	for command, want := range map[string]bool{
		"fleet":              false,
		"fleet -test.v":      false,
		"x.test keep":        false,
		"x.test -test.v":     true,
		"x.test.exe -test.v": true,
	} {
		t.Run(command, func(t *testing.T) {
			defer func() {
				if got := recover() != nil; got != want {
					t.Errorf("panicked %t, want %t", got, want)
				}
			}()
			os.Args = strings.Fields(command)
			New("(")
		})
	}
}
