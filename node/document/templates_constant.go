//go:build !planted_templatecode

package document

// templateConstant returns a value as a constant of a template.
func templateConstant(value string) string { return inertConstant(value) }
