package main_test

// This file is the architecture rule that nothing decides by the wording of fleet's own messages.
// layers_test.go has its examples.

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

// translators may search fleet's text: the frozen package, and the files through which codes fall back on it.
var translators = []string{"node/storedreason/", "node/fleet/reasoncodes.go", "node/fleet/patchremark.go"}

// foreignWording lists the code that searches the messages of a library, a tool or the OS, which have no codes.
// The Raft library also reduces the errors of fleet's transport to text before it logs them.
var foreignWording = []string{
	"node/feature/oidc/request.go", "node/feature/resource/domainjoin/", "node/lib/datafile/scan.go",
	"node/operator/directory/conn.go", "node/system/com/com_windows.go", "node/system/login/open_unix.go",
	"node/system/pkgtool/errors.go", "raftfsm/quorum/hclog.go", "scripts/",
}

var (
	messageName = regexp.MustCompile(`(Error\(\)|[mM]essage|[rR]eason|[pP]roblem|TraceOutput|Stale)$`)
	textSearch  = regexp.MustCompile(`^strings\.(Contains|Index|Cut|(Has|Cut)(Prefix|Suffix))$`) // trimming decides nothing
	hasWord     = regexp.MustCompile(`[A-Za-z]{2}`)
)

func checkWording(t tree) (findings []string) {
	constants := map[string]bool{} // by directory and name
	t.code(func(s *source) {
		for _, name := range constantNames(s.file) {
			constants[s.dir+"."+name] = true
		}
	})

	t.code(func(s *source) {
		covers := func(prefix string) bool { return strings.HasPrefix(s.path, prefix) }
		if slices.ContainsFunc(translators, covers) || slices.ContainsFunc(foreignWording, covers) {
			return
		}
		for n := range ast.Preorder(s.file) {
			switch {
			case searchesMessage(s, n, constants), comparesReason(n):
				findings = append(findings, s.at(n)+": use a fleet.Cause or a fleet.ReasonCode")
			case ignoresCodes(n):
				findings = append(findings, s.at(n)+": use the method Remark of the value that has the text")
			}
		}
	})
	return findings
}

func constantNames(file *ast.File) (names []string) {
	for n := range ast.Preorder(file) {
		if d, ok := n.(*ast.GenDecl); ok && d.Tok == token.CONST {
			for _, spec := range d.Specs {
				for _, name := range spec.(*ast.ValueSpec).Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}

// searchesMessage reports whether n looks for fixed wording in a message: a literal with a word, a
// constant, or what a function returns.
func searchesMessage(s *source, n ast.Node, constants map[string]bool) bool {
	call, ok := n.(*ast.CallExpr)
	if !ok || len(call.Args) != 2 || !textSearch.MatchString(types.ExprString(call.Fun)) {
		return false
	}
	if !messageName.MatchString(types.ExprString(call.Args[0])) {
		return false
	}

	for part := range ast.Preorder(call.Args[1]) {
		fixed := false
		switch part := part.(type) {
		case *ast.BasicLit:
			fixed = hasWord.MatchString(part.Value)
		case *ast.Ident:
			fixed = constants[s.dir+"."+part.Name] || s.imports[part.Name] != ""
		case *ast.CallExpr:
			fixed = true
		}
		if fixed {
			return true
		}
	}
	return false
}

// comparesReason reports whether n compares a text with one of the constants in node/fleet/reasons.go.
func comparesReason(n ast.Node) bool {
	b, ok := n.(*ast.BinaryExpr)
	return ok && (b.Op == token.EQL || b.Op == token.NEQ) && strings.HasPrefix(types.ExprString(b.Y), "fleet.Reason")
}

// ignoresCodes reports whether n translates a text although it may come with codes.
func ignoresCodes(n ast.Node) bool {
	call, ok := n.(*ast.CallExpr)
	return ok && types.ExprString(call.Fun) == "fleet.ParsePatchRemark"
}
