package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/identity"
)

// typedWords splits a line as a shell does, stopping at a pipe, redirection or comment.
func typedWords(line string) (words []string) {
	word, in, quote := "", false, rune(0)
	for _, r := range line + " " {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word += string(r)
		case r == '\'' || r == '"':
			quote, in = r, true
		case strings.ContainsRune("|;&<>", r), r == '#' && !in:
			if in {
				words = append(words, word)
			}
			return words
		case r == ' ':
			if in {
				words = append(words, word)
			}
			word, in = "", false
		default:
			word, in = word+string(r), true
		}
	}
	return words
}

// examples returns the fleet commands in text that follow a prompt, with continuation lines joined.
func examples(text, prompt string) (all []string) {
	command := regexp.MustCompile(`(?m)^` + prompt + `(?:sudo )?(fleet .*)`)
	for _, m := range command.FindAllStringSubmatch(strings.ReplaceAll(text, "\\\n", " "), -1) {
		all = append(all, m[1])
	}
	return all
}

// TestExamples checks the syntax of the examples that the lab's TestManual does not run:
// those in help texts, and blocks of the manual marked "not run". The command and its flags
// must exist and the request must be valid. Nothing is sent, since there is no credential.
func TestExamples(t *testing.T) {
	text := ""
	leaves(commandTree(newWorld(t).Env), nil, func(path []*cli.Command) { text += path[len(path)-1].Description + "\n" })
	help := examples(text, ` {2,}(?:\$ )?`)
	if len(help) < 100 {
		t.Errorf("only %d examples are found", len(help))
	}
	pages, err := filepath.Glob("../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	notRun := regexp.MustCompile("(?s)<!-- not run:.*?```.*?```")
	for _, page := range append(pages, "../../README.md") {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range notRun.FindAllString(string(b), -1) {
			help = append(help, examples(block, ` *(?:\$|\w+#) `)...)
		}
	}
	publicKey := identity.KeyFromSeed([32]byte{}).Public().Text()
	short := strings.NewReplacer("ed25519:zH0...", publicKey, "ed25519:zH...", publicKey, "ed25519:pQ...", publicKey, "$(cat carrier.pub)", publicKey,
		"age1qyqszq...", backupPublic, "age1...", backupPublic,
		"$(fleet backup keygen /media/usb/backup.key)", backupPublic)
	for _, line := range help {
		w := newWorld(t)
		args := typedWords(short.Replace(line))
		tree := commandTree(w.Env)
		l, err := arrange(tree, args[1:])
		if err != nil {
			t.Errorf("%s\n\t%v; %s", line, err, cmdenv.HintOf(err))
			continue
		}
		// Client commands validate their arguments and then fail for lack of a credential. Other
		// commands are skipped because they would change this machine.
		if l.help || cmdenv.FlagOf(l.path[len(l.path)-1], "connect") == nil || strings.Contains(line, " < ") { // the input file does not exist
			continue
		}
		w.stdin.WriteString("true")
		code := w.run(t, args[1:]...)
		if said := w.stderr.String(); code == cmdenv.ExitUsage && !strings.Contains(said, "no such file") && !strings.Contains(said, "stdin is not a terminal") && !strings.Contains(said, "without a terminal") {
			t.Errorf("%s\n\t%s", line, said)
		}
	}
}
