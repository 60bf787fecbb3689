package nodeset

import (
	"iter"
	"strings"
)

// The operators that callers of Operands tell apart.
const (
	Union      = ','
	Difference = '!'
)

// Operands returns each operand of a valid expression, with the operator before it. That of the
// first is Union.
func Operands(expr string) iter.Seq2[byte, string] {
	return func(yield func(byte, string) bool) {
		p := &parser{expr: expr}
		op := byte(Union)
		for {
			end := p.operandEnd()
			if !yield(op, strings.Trim(expr[p.pos:end], space)) || end == len(expr) {
				return
			}
			op, p.pos = expr[end], end+1
		}
	}
}

// IsList reports whether an expression has only unions. Only a list keeps its meaning when it is
// appended to another expression, because operators apply to everything on their left.
func IsList(expr string) bool { return !strings.ContainsAny(expr, "!&^") }

// Join returns one expression for the union of several. That is impossible, and ok is false, if
// more than one of them is not a list.
func Join(exprs []string) (union string, ok bool) {
	var lists, others []string
	for _, expr := range exprs {
		if IsList(expr) {
			lists = append(lists, expr)
		} else {
			others = append(others, expr)
		}
	}
	if len(others) > 1 {
		return "", false
	}
	return strings.Join(append(others, lists...), ","), true
}
