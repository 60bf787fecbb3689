package bashism

import (
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Commands returns the simple commands of a script, each as its words without quotes and joined by
// spaces. It includes those in the code of "sh -c".
func Commands(script string) (commands []string) {
	for _, statement := range parse(script) {
		syntax.Walk(statement, func(node syntax.Node) bool {
			call, ok := node.(*syntax.CallExpr)
			if !ok {
				return true
			}

			words := make([]string, len(call.Args))
			for i, word := range call.Args {
				words[i] = textOf(word.Parts)
				if i >= 2 && words[i-1] == "-c" && strings.HasSuffix(words[i-2], "sh") {
					commands = append(commands, Commands(words[i])...)
				}
			}
			commands = append(commands, strings.Join(words, " "))
			return true
		})
	}
	return commands
}
