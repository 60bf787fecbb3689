package cli

import (
	"github.com/rogpeppe/go-internal/testscript"

	"fleet/node/spec/distributor/distributortest"
)

// scriptPackage writes a software package whose scripts print their name, the version and $SSM_TEXT.
func scriptPackage(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: package DIR VERSION")
	}
	ts.Check(distributortest.Write(ts.MkAbs(args[0]), args[1], map[string]string{
		"install.sh": "echo install " + args[1] + " $SSM_TEXT", "uninstall.sh": "echo uninstall " + args[1],
	}))
}
