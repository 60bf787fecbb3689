package main_test

import (
	"go/ast"
	"go/types"
	"regexp"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
)

const catalogueDir = "node/spec/warning"

// TestWarningsGetTheirValues checks that each call to With passes one value per placeholder,
// and that every warning with a code is defined in the catalog.
func TestWarningsGetTheirValues(t *testing.T) {
	sources, err := thisModule()
	testcheck.NoError(t, err)
	texts, calls := map[string]string{}, map[*ast.CallExpr]*source{}
	sources.code(func(s *source) {
		for n := range ast.Preorder(s.file) {
			switch n := n.(type) {
			case *ast.ValueSpec:
				if s.path == catalogueDir+"/catalogue.go" || s.path == catalogueDir+"/restore.go" {
					args := n.Values[0].(*ast.CallExpr).Args
					texts[n.Names[0].Name+".Text"], texts[n.Names[0].Name+".Remedy"] = types.ExprString(args[len(args)-2]), types.ExprString(args[len(args)-1])
				}
			case *ast.CallExpr:
				if s.imports["warning"] != "" {
					calls[n] = s
				}
			case *ast.CompositeLit:
				if hasKey(n, "Code") && hasKey(n, "Remedy") && s.dir != catalogueDir {
					t.Errorf("%s: add this warning to %s", s.at(n), catalogueDir)
				}
			}
		}
	})
	with, placeholder, checked := regexp.MustCompile(`^warning\.(\w+)\.With$`), regexp.MustCompile(`\{[a-z]+\}`), 0
	for call, s := range calls {
		if m := with.FindStringSubmatch(types.ExprString(call.Fun)); m != nil {
			text, remedy := texts[m[1]+".Text"], texts[m[1]+".Remedy"] // either field can refer to another warning's field
			want := slices.Compact(slices.Sorted(slices.Values(placeholder.FindAllString(text+remedy+texts[text]+texts[remedy], -1))))
			if checked++; len(call.Args) != len(want) {
				t.Errorf("%s: %d values for %v", s.at(call), len(call.Args), want)
			}
		}
	}
	if checked == 0 {
		t.Error("found no warnings")
	}
}
