//go:build planted_templatecode

package document

import "strconv"

// Mutation test: a value is only quoted, so it can end a comment and become template code.
func templateConstant(value string) string { return strconv.Quote(value) }
