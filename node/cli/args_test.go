package cli

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/run"
)

func TestCommandLine(t *testing.T) {
	const (
		accepted  = "accepted"
		notScript = "refused without a terminal"
		refused   = "refused"
	)
	for _, tt := range []struct {
		typed, verdict string
		want           string // also with --args exact, unless it is one word
	}{
		{`'ls /tmp | wc -l'`, accepted, `ls /tmp | wc -l`},
		{`LANG=C find / -name=a,b {} 50% é a#b`, accepted, `LANG=C find / -name=a,b {} 50% é a#b`},
		{`[ -f x ]`, accepted, `[ -f x ]`},
		{`grep '^root$' F`, accepted, `grep ^root$ F`},
		{`rm -f '/a /b' ''`, accepted, `rm -f '/a /b' ''`},
		{`touch 'a (1)' 'notes [old]'`, accepted, `touch 'a (1)' 'notes [old]'`},
		{`find . '(' -empty ')'`, accepted, `find . '(' -empty ')'`},
		{`env 'A=b c' true`, accepted, `env 'A=b c' true`},

		// Code after -c.
		{`bash -c 'cd /a && rm *'`, accepted, `bash -c 'cd /a && rm *'`},
		{`bash -lc 'a|b'`, accepted, `bash -lc 'a|b'`},
		{`su - app -c 'echo $A'`, accepted, `su - app -c 'echo $A'`},
		{`python3 -c 'print("a;b")'`, accepted, `python3 -c 'print("a;b")'`},
		{`grep -c 'a|b' F`, accepted, `grep -c 'a|b' F`},
		{`sh -c '"a; b"'`, notScript, `sh -c '"a; b"'`},
		{`wc -c '*.log'`, notScript, `wc -c '*.log'`},
		{`uniq -c '| sort'`, notScript, `uniq -c '| sort'`},

		// Shell syntax.
		{`grep '=>' config.php`, notScript, `grep '=>' config.php`},
		{`rm 'report[1].txt'`, notScript, `rm 'report[1].txt'`},
		{`rmdir '/tmp/Tom & Jerry'`, notScript, `rmdir '/tmp/Tom & Jerry'`},
		{`ls '~'`, notScript, `ls '~'`},
		{`mkdir 'a/{b,c}'`, notScript, `mkdir 'a/{b,c}'`},
		{`'ls -l' /tmp`, notScript, `'ls -l' /tmp`},
		{`'A=b c' printenv A`, notScript, `A='b c' printenv A`},
		{`grep '<<<<<<<' F`, notScript, `grep '<<<<<<<' F`},
		{`find . -exec rm {} ';'`, notScript, `find . -exec rm {} ';'`},

		// Operators.
		{`rm x '&&' touch y`, refused, `rm x '&&' touch y`},
		{`ps '|' wc`, refused, `ps '|' wc`},
		{`echo a '>' f`, refused, `echo a '>' f`},
		{`make '2>&1'`, refused, `make '2>&1'`},
		{`find . -exec rm {} + ';' ls`, refused, `find . -exec rm {} + ';' ls`},
	} {
		words := typedWords(tt.typed)
		for _, terminal := range []bool{true, false} {
			w := newWorld(t)
			w.InTTY = terminal
			got, _, err := w.CommandLine(words, cmdenv.ArgsAuto, run.Sh)

			wantRefusal := tt.verdict == refused || tt.verdict == notScript && !terminal
			if (err != nil) != wantRefusal || err == nil && got != tt.want || w.stderr.Len() > 0 {
				t.Errorf("%s, terminal %v: got %q, %v and stderr %q; want %q, %s", tt.typed, terminal, got, err, &w.stderr, tt.want, tt.verdict)
			}
		}
		if got, _, err := newWorld(t).CommandLine(words, cmdenv.ArgsExact, run.Sh); len(words) > 1 && (got != tt.want || err != nil) {
			t.Errorf("%s, exact: got %q, %v; want %q", tt.typed, got, err, tt.want)
		}
		if got, _, err := newWorld(t).CommandLine(words, cmdenv.ArgsJoin, run.Sh); got != strings.Join(words, " ") || err != nil {
			t.Errorf("%s, joined: got %q, %v", tt.typed, got, err)
		}
	}
}

// The second line of the advice unquotes only what looks like shell syntax, so pasting it does no harm.
func TestAdviceForTheShell(t *testing.T) {
	for typed, want := range map[string]string{
		`grep -E 'disk|net' '/log/*.log'`:    `grep -E 'disk|net' /log/*.log`,
		`awk '{print $2}' f '|' sort`:        `awk '{print $2}' f | sort`,
		`ls 'my dir' '| wc -l'`:              `ls 'my dir' | wc -l`,
		`'ls -l' '$HOME'`:                    `ls -l $HOME`,
		`find '/home/*' -exec ls {} ';'`:     `find /home/* -exec ls {} ';'`,
		`grep '=>' config.php`:               ``,
		`awk '$2 > 0' f`:                     ``,
		`sed 's/^port = .*/port = 81/' file`: ``,
	} {
		w := newWorld(t)
		w.check(t, cmdenv.ExitUsage, `^$`, `--args exact`, typedWords("run web1 -- "+typed)...)

		_, got, _ := strings.Cut(w.stderr.String(), " fleet run web1 -- ")
		if want != "" {
			want = run.Quote(want) + "\n"
		}
		if got != want {
			t.Errorf("%s: the advice is %q, want %q", typed, got, want)
		}
	}
}

func TestRefusalDoesNotRepeatVariables(t *testing.T) {
	w := newWorld(t)
	w.check(t, cmdenv.ExitUsage, `^$`, `add --args exact .* or --args join`, "run", "web1", "--env", "PASSWORD=hunter2", "--", "ls", "*")
	if strings.Contains(w.stderr.String(), "hunter2") {
		t.Errorf("the error has the value of a variable: %s", &w.stderr)
	}
}

// Real shells receive any words unchanged, also those that get no quotes.
func TestArgumentsAgainstShells(t *testing.T) {
	alphabet := strings.Split("abab.,=-/:%é \t\n|&;<>()$`\\\"'*?[]{}#~!^", "")
	random := rand.New(rand.NewPCG(1, 2))
	words := []string{"printf", "%s:"}
	for range 3000 {
		var word strings.Builder
		for range random.IntN(6) {
			word.WriteString(alphabet[random.IntN(len(alphabet))])
		}
		words = append(words, word.String())
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "a"), nil, 0o600); err != nil { // gives glob patterns a file to match
		t.Fatal(err)
	}
	for _, shell := range []string{"sh", "bash"} {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil {
				t.Skip(err)
			}
			line, _, err := newWorld(t).CommandLine(words, cmdenv.ArgsExact, run.Sh)
			testcheck.NoError(t, err)

			cmd := exec.Command(shell, "-c", line)
			cmd.Dir = dir
			got, err := cmd.CombinedOutput()
			if want := strings.Join(words[2:], ":") + ":"; string(got) != want || err != nil {
				t.Errorf("%v\ngot  %q\nwant %q", err, got, want)
			}
		})
	}
}

// On Windows, run.Auto is PowerShell. It must not get quotes that it reads differently.
func TestArgumentsForPowerShell(t *testing.T) {
	for _, tt := range []struct {
		words      []string
		shell      string // in place of run.Auto
		powerShell string
	}{
		{[]string{"dir", `C:\Program Files`}, run.Auto, `dir 'C:\Program Files'`},
		{[]string{"echo", "it's"}, run.Sh, `echo 'it''s'`},
		{[]string{"echo", "it’s"}, run.Sh, `echo 'it’’s'`},
		{[]string{`C:\my app\run.exe`, "a"}, run.Sh, `& 'C:\my app\run.exe' a`},
	} {
		if _, shell, err := newWorld(t).CommandLine(tt.words, cmdenv.ArgsExact, run.Auto); shell != tt.shell || err != nil {
			t.Errorf("%q: got the shell %q, %v; want %q", tt.words, shell, err, tt.shell)
		}
		if got, _, err := newWorld(t).CommandLine(tt.words, cmdenv.ArgsExact, run.PowerShell); got != tt.powerShell || err != nil {
			t.Errorf("%q: got %q, %v; want %q", tt.words, got, err, tt.powerShell)
		}
	}
}

// An example must also work when it is copied into a script.
func TestExamplesAreUnambiguous(t *testing.T) {
	example := regexp.MustCompile("fleet run ([^`\n]+? )-- ([^`\n]+)")
	found := 0
	for _, pattern := range []string{"../../*.md", "../../docs/*/*.md", "testdata/help/*.txt"} {
		files, _ := filepath.Glob(pattern)
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range example.FindAllStringSubmatch(string(text), -1) {
				found++
				hasMode := regexp.MustCompile(`--(args|script|document)\b`).MatchString(m[1])
				command := strings.TrimSuffix(m[2], " -->") // a page's setup is in a comment
				if hasMode {
					continue
				}
				if _, _, err := newWorld(t).CommandLine(typedWords(command), cmdenv.ArgsAuto, run.Auto); err != nil {
					t.Errorf("%s: %s: %v", file, m[0], err)
				}
			}
		}
	}
	if found < 20 {
		t.Errorf("found only %d examples", found)
	}
}

// "fleet exec" does not know the login shell of the account.
func TestExecArgumentsAgainstLoginShells(t *testing.T) {
	words := []string{"a!b", "!!", `a\b`, `a\\b`, `end\`, `it's \'!`, "$HOME *", ""}
	line := cmdenv.LoginShellLine(append([]string{"/usr/bin/printf", "%s:"}, words...))

	for _, shell := range []string{"sh", "bash", "zsh", "fish", "tcsh"} {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil {
				if os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
					t.Fatal(err)
				}
				t.Skip(err)
			}
			cmd := exec.Command(shell, "-c", line)
			cmd.Env = append(os.Environ(), "HOME="+t.TempDir())

			got, err := cmd.Output()
			if want := strings.Join(words, ":") + ":"; string(got) != want || err != nil {
				t.Errorf("got %q and %v, want %q", got, err, want)
			}
		})
	}
}
