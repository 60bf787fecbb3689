package bashism

import (
	"errors"
	"io"
	"runtime"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// The parser is recursive and has no limits of its own, but a shared console parses the scripts
// of every operator.
const (
	maxParsed = 256 << 10 // more than any script that can be sent
	maxFrames = 5000
)

// shallowReader fails once its caller's stack is deeper than maxFrames. The parser reads a
// kilobyte at a time, so that bounds its recursion.
type shallowReader struct{ io.Reader }

func (r shallowReader) Read(b []byte) (int, error) {
	var beyond [1]uintptr
	if runtime.Callers(maxFrames, beyond[:]) > 0 {
		return 0, errors.New("the script is nested too deeply")
	}
	return r.Reader.Read(b)
}

// parse returns the statements before the first syntax error, since a shell runs those.
func parse(script string) []*syntax.Stmt {
	if len(script) > maxParsed { // the caller rejects it for its size
		return nil
	}

	parser := syntax.NewParser(syntax.Variant(syntax.LangBash))
	input := shallowReader{strings.NewReader(script)}

	var statements []*syntax.Stmt
	failed := false
	for statement, err := range parser.StmtsSeq(input) {
		// Do not break: the parser yields its error again even after that.
		failed = failed || err != nil
		if !failed {
			statements = append(statements, statement)
		}
	}
	return statements
}
