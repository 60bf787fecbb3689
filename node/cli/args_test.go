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
	"fleet/node/operator/run"
)

func TestGuessedCommandLine(t *testing.T) {
	for _, tt := range []struct {
		words     []string
		want      string
		ambiguous bool // the guess differs from the words as they were quoted
	}{
		{[]string{"ls /tmp | wc -l"}, "ls /tmp | wc -l", false},
		{[]string{"LANG=C", "find", "/", "-name=a,b", "{}", "50%", "é", "a#b"}, "LANG=C find / -name=a,b {} 50% é a#b", false},
		{[]string{"[", "-f", "x", "]"}, "[ -f x ]", false},
		{[]string{"grep", "^root$", "F"}, "grep ^root$ F", false},

		// These cases have words with spaces or shell syntax.
		{[]string{"rmdir", "/tmp/Tom & Jerry"}, "rmdir /tmp/Tom & Jerry", true},
		{[]string{"awk", "{print $1}", "F"}, "awk {print $1} F", true},
		{[]string{"rm", "-f", "/a /b"}, "rm -f '/a /b'", false},
		{[]string{"echo", ""}, "echo ''", false},
		{[]string{"grep", "a|b", "F"}, "grep a|b F", true},
		{[]string{"ls", "~", "a[1]"}, "ls ~ a[1]", true},
		{[]string{"ls -l", "/tmp"}, "ls -l /tmp", true},
		{[]string{"true", "&&", "/opt/my app/run"}, "true && '/opt/my app/run'", true},
		{[]string{"sudo", "my app/run"}, "sudo 'my app/run'", false},
		{[]string{"env", "A=b c", "true"}, "env 'A=b c' true", false},
		{[]string{"env", "-S ls -l"}, "env '-S ls -l'", false},
		{[]string{"sh", "-c", "uname -s"}, "sh -c 'uname -s'", false},
		{[]string{"echo", "sudo", "a b"}, "echo sudo 'a b'", false},
		{[]string{"echo", `\;`, "a b"}, `echo \; 'a b'`, true},
		{[]string{"echo", ">", "a b"}, "echo > 'a b'", true},
		{[]string{"touch", "a (1)"}, "touch 'a (1)'", false},

		// In these cases, quoting a word with spaces would make the command fail every time.
		{[]string{"true", "&&", "uname -s"}, "true && uname -s", true},
		{[]string{"true;", "/bin/uname -s", "|", "ls /tmp"}, "true; /bin/uname -s | ls /tmp", true},
		{[]string{"touch", "é b", "&&", "uname -s"}, "touch 'é b' && uname -s", true},
		{[]string{"LANG=C", "uname -s"}, "LANG=C uname -s", true},
		{[]string{"true", "&&", "LANG=C date"}, "true && LANG=C date", true},
		{[]string{"/usr/bin/sudo", "", "uname -s"}, "/usr/bin/sudo  uname -s", true},
		{[]string{"if", "test -f x", ";", "then", "cat x", ";", "fi"}, "if test -f x ; then cat x ; fi", true},
		{[]string{"for i in 1 2;", "do echo x", "; done"}, "for i in 1 2; do echo x ; done", true},

		// The code after -c stays whole.
		{[]string{"bash", "-c", "cd /a && rm *"}, `bash -c 'cd /a && rm *'`, false},
		{[]string{"sudo", "/bin/sh", "-c", ">f", "|", "uniq", "-c", "| sort"}, `sudo /bin/sh -c '>f' | uniq -c | sort`, true},
		{[]string{"sudo sh -c", "a;b"}, `sudo sh -c 'a;b'`, true},
		{[]string{"su", "-", "app", "-c", "$A"}, `su - app -c '$A'`, false},
		{[]string{"su", "--command=a;b"}, `su '--command=a;b'`, false},
		{[]string{"bash", "-lc", "a|b"}, `bash -lc 'a|b'`, false},
		{[]string{"bash", "-ceo", "pipefail", "--", "a|b"}, `bash -ceo pipefail -- 'a|b'`, false},
		{[]string{"xargs", "sh", "-c", `"$@"`, "sh"}, `xargs sh -c '"$@"' sh`, false},
		{[]string{"sh", "-c", `"$A" && rm "$B"`}, `sh -c '"$A" && rm "$B"'`, false},
		{[]string{"sh", "-c", "a 'b'; c"}, `sh -c 'a '\''b'\''; c'`, false},
		{[]string{"python3", "-c", "print(1)"}, `python3 -c 'print(1)'`, false},
		{[]string{"grep", "-c", "a|b", "F"}, `grep -c 'a|b' F`, false},
		{[]string{"for i in 1;", "do sh", "-c", "a b", "; done"}, `for i in 1; do sh -c 'a b' ; done`, true},

		// These words after -c are already quoted for the host, or are not code.
		{[]string{"sh", "-c", "'a; b'"}, `sh -c 'a; b'`, true},
		{[]string{"sh", "-c", `"a`, `b"`}, `sh -c "a b"`, true},
		{[]string{"sh", "-c", `a\;\ b`}, `sh -c a\;\ b`, true},
		{[]string{"wc", "-c", "*.log"}, `wc -c *.log`, true},
		{[]string{"sh", "check.sh", "-c", "|", "sort"}, `sh check.sh -c | sort`, true},
	} {
		w := newWorld(t)
		got, _, err := w.CommandLine(tt.words, cmdenv.ArgsAuto, run.Auto)
		if got != tt.want || err != nil {
			t.Errorf("%q: got %q, %v; want %q", tt.words, got, err, tt.want)
		}
		note := w.stderr.String()
		complete := strings.Contains(note, "will run: "+tt.want+"\n") && strings.Contains(note, "--args exact") && strings.Contains(note, "--args join")
		if tt.ambiguous && !complete || !tt.ambiguous && note != "" {
			t.Errorf("%q: ambiguous is %v, but stderr is %q", tt.words, tt.ambiguous, note)
		}
		w.stderr.Reset()
		if got, _, _ := w.CommandLine(tt.words, cmdenv.ArgsJoin, run.Auto); got != strings.Join(tt.words, " ") || w.stderr.Len() > 0 {
			t.Errorf("%q joined: got %q, stderr %q", tt.words, got, &w.stderr)
		}
	}
	// For PowerShell the quotes are kept, because a quoted string is a valid statement there.
	if got, _, _ := newWorld(t).CommandLine([]string{"date;", "a b"}, cmdenv.ArgsAuto, run.PowerShell); got != "date; 'a b'" {
		t.Errorf("PowerShell: got %q", got)
	}
}

// At a terminal, a command with two meanings is shown both ways, with what the shell would do. Enter
// selects the words as they were quoted.
func TestTerminalChoosesTheReading(t *testing.T) {
	tests := []struct {
		words                      []string
		asQuoted, asSyntax, effect string
	}{
		{[]string{"grep", "=>", "config.php"}, "grep '=>' config.php", "grep => config.php", ", which overwrites config.php"},
		{[]string{"echo", "disk > 90%"}, "echo 'disk > 90%'", "echo disk > 90%", ", which overwrites 90%"},
		{[]string{"echo", "a", ">>", "log"}, "echo a '>>' log", "echo a >> log", ", which appends to log"},
		{[]string{"rmdir", "Tom & Jerry"}, "rmdir 'Tom & Jerry'", "rmdir Tom & Jerry", ", which also runs Jerry"},
		{[]string{"grep", "-E", "a|b"}, "grep -E 'a|b'", "grep -E a|b", ", which also runs b"},
		{[]string{"awk", "{print $1}"}, "awk '{print $1}'", "awk {print $1}", ""},
		{[]string{"echo", "("}, "echo '('", "echo (", ", which is invalid"},
	}
	for _, tt := range tests {
		for answer, want := range map[string]string{"\n": tt.asQuoted, "1\n": tt.asQuoted, "2\n": tt.asSyntax} {
			w := newWorld(t)
			w.InTTY = true
			w.stdin.WriteString(answer)

			got, _, err := w.CommandLine(tt.words, cmdenv.ArgsAuto, run.Auto)

			if got != want || err != nil {
				t.Errorf("%q with the answer %q: got %q, %v; want %q", tt.words, answer, got, err, want)
			}
			if second := "2) " + tt.asSyntax + "\n     as shell syntax" + tt.effect + "\n"; !strings.Contains(w.stderr.String(), second) {
				t.Errorf("%q: the question is %q, want it to contain %q", tt.words, &w.stderr, second)
			}
		}
	}
}

// Ctrl-D, or the "y" that other prompts expect, chooses neither reading.
func TestUnclearAnswerRunsNothing(t *testing.T) {
	for _, answer := range []string{"", "y\n"} {
		w := newWorld(t)
		w.InTTY = true
		w.stdin.WriteString(answer)

		if line, _, err := w.CommandLine([]string{"grep", "=>", "f"}, cmdenv.ArgsAuto, run.Auto); err == nil {
			t.Errorf("the answer %q chose %q, want an error", answer, line)
		}
	}
}

// Real shells receive any words unchanged in exact mode, and in auto mode whenever
// there is no warning.
func TestArgumentsAgainstShells(t *testing.T) {
	alphabet := strings.Split("abab.,=-/:%é \t\n|&;<>()$`\\\"'*?[]{}#~!^", "")
	random := rand.New(rand.NewPCG(1, 2))
	all, quiet := []string{"printf", "%s:"}, []string{"printf", "%s:"}
	for range 3000 {
		var word strings.Builder
		for range random.IntN(6) {
			word.WriteString(alphabet[random.IntN(len(alphabet))])
		}
		all = append(all, word.String())
		if !cmdenv.Ambiguous([]string{"printf", word.String()}) {
			quiet = append(quiet, word.String())
		}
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
			for mode, words := range map[string][]string{cmdenv.ArgsExact: all, cmdenv.ArgsAuto: quiet} {
				line, _, err := newWorld(t).CommandLine(words, mode, run.Auto)
				if err != nil {
					t.Fatal(err)
				}
				cmd := exec.Command(shell, "-c", line)
				cmd.Dir = dir
				got, err := cmd.CombinedOutput()
				if want := strings.Join(words[2:], ":") + ":"; string(got) != want || err != nil {
					t.Errorf("%s: %v\ngot  %q\nwant %q", mode, err, got, want)
				}
			}
		})
	}
}

func TestExactArgumentsNeedAPOSIXShell(t *testing.T) {
	for word, want := range map[string]string{"plain": run.Auto, "it's": run.Sh} {
		if _, shell, err := newWorld(t).CommandLine([]string{"echo", word}, cmdenv.ArgsExact, run.Auto); shell != want || err != nil {
			t.Errorf("%s: got the shell %q, %v; want %q", word, shell, err, want)
		}
	}
}

func TestCodeWithQuotesOnWindows(t *testing.T) {
	words := []string{"python", "-c", "print('a;b')"}
	if _, shell, _ := newWorld(t).CommandLine(words, cmdenv.ArgsAuto, run.Auto); shell != run.Sh {
		t.Errorf("got the shell %q, but PowerShell must not read POSIX quotes", shell)
	}
	if got, _, _ := newWorld(t).CommandLine(words, cmdenv.ArgsAuto, run.PowerShell); got != "python -c 'print(''a;b'')'" {
		t.Errorf("PowerShell: got %q", got)
	}
}

func TestExamplesAreUnambiguous(t *testing.T) {
	example := regexp.MustCompile("fleet run ([^`\n]*? )?-- ([^`\n]+)(\nThis command can be read)?")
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
				exact := regexp.MustCompile(`--(args|script|document)\b`).MatchString(m[1])
				showsTheQuestion := m[3] != ""
				command := strings.TrimSuffix(m[2], " -->") // a page's setup is in a comment
				if !exact && !showsTheQuestion && cmdenv.Ambiguous(typedWords(command)) {
					t.Errorf("%s: ambiguous example; quote the whole command or add --args: %s", file, m[0])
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
