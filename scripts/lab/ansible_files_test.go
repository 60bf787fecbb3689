//go:build lab && linux

package lab_test

import (
	"cmp"
	"testing"
)

const (
	filesReset = "rm -rf /srv/t; mkdir -p /srv/t; cd /srv/t"
	filesProbe = `cd /srv/t; find . -mindepth 1 | sort | while read -r f; do
		stat -c "%n %a %u" "$f"; if [ -L "$f" ]; then readlink "$f"; elif [ -f "$f" ]; then cat -A "$f"; echo; fi; done | sed 's,^\./,,'`
)

func TestAnsibleFile(t *testing.T) {
	copied := func(name, setup, content, more string) ansibleCase {
		return ansibleCase{
			name: name, setup: setup, files: map[string]string{"s": content},
			fleet: "path: /srv/t/f, source: s" + more, ansible: "dest: /srv/t/f, src: s" + more,
		}
	}
	rendered := func(name, setup, ours, theirs string) ansibleCase {
		return ansibleCase{
			name: name, setup: setup, files: map[string]string{"s": ours, "j": theirs}, module: "template",
			fleet: "path: /srv/t/f, source: s, template: true", ansible: "dest: /srv/t/f, src: j",
		}
	}
	but := func(c ansibleCase, want, fails, differs string) ansibleCase {
		c.want, c.fails, c.differs = want, fails, differs
		return c
	}
	ansibleSuite{action: "fleet:file", module: "copy", reset: filesReset, probe: filesProbe, cases: []ansibleCase{
		copied("braces", "", "{{ Check }} {{ssm:/x}}", ""),
		copied("BOM and CRLF", "echo a >f", "\ufeffa\r\n", ""),
		copied("Latin-1", "", "\xe9\n", ""),
		copied("emptied", "echo a >f", "", ""),
		copied("another owner", "echo a >f; chown 71 f; chmod 400 f", "b", ""),
		copied("only the mode", "printf b >f", "b", ", mode: '0600'"),
		but(copied("link", "echo a >g; ln -s g f", "b", ""), "f 777 0 g g 644 0 b", "", "Ansible replaces the link"),
		copied("hard link", "echo a >g; ln g f", "b", ""),
		but(copied("rejected", "echo a >f", "b", ", validate: 'grep a %s'"), "f 644 0 a$", "not changed", ""),
		{name: "no parent", fleet: "path: /srv/t/d/f, content: b", ansible: "dest: /srv/t/d/f, content: b", fails: "does not exist"},
		but(copied("directory", "mkdir f", "b", ""), "f 755 0", "is a directory", "Ansible copies into the directory"),
		but(copied("setuid", "echo a >f; chmod 4755 f", "b", ""), "f 4755 0 b", "", "Ansible drops the setuid bit"),
		rendered("loop", "echo a >f; chmod 640 f", "{{ range 2 }}n{{ . }}\n{{ end }}z\n", "{% for i in range(2) %}n{{ i }}\n{% endfor %}z\n"),
		rendered("default", "", `{{ label "none" "é" | upper }}`, `{{ nothing | default("é") | upper }}`),
		but(rendered("missing value", "echo a >f", "{{ .Labels.x }}", "{{ x }}"), "f 644 0 a$", "no entry", ""),
		but(rendered("CRLF template", "", "a\r\nb", "a\r\nb"), "f 644 0 a^M$ b", "", "Ansible converts line endings"),
		{name: "dangling link", setup: "ln -s gone f", module: "file", fleet: "path: /srv/t/f, state: absent"},
		{
			name: "full directory", setup: "mkdir -p f/g", module: "file", fleet: "path: /srv/t/f, state: absent",
			want: "f 755 0 f/g 755 0", fails: "not empty", differs: "Ansible deletes recursively",
		},
	}}.run(t)
}

func TestAnsibleLine(t *testing.T) {
	const add, set = "path: /srv/t/f, line: k=2", "path: /srv/t/f, line: k=2, regexp: '^#?k='"
	ansibleSuite{action: "fleet:line", module: "lineinfile", reset: filesReset, probe: filesProbe, cases: []ansibleCase{
		{name: "empty", setup: "touch f", fleet: add},
		{name: "no final newline", setup: "printf a >f; chown 71 f; chmod 600 f", fleet: add},
		{name: "trailing space", setup: "echo 'k=2 ' >f", fleet: add},
		{name: "several matches", setup: `printf '#k=0\nk=1\nz\n' >f`, fleet: set},
		{name: "right line first", setup: `printf 'k=2\nk=1\n' >f`, fleet: set},
		{name: "Latin-1", setup: `printf '\351\nk=\351\n' >f`, fleet: set},
		{name: "repeated anchor", setup: `printf 'a\nb\na\nc\n' >f`, fleet: add + ", insertAfter: a", ansible: add + ", insertafter: a"},
		{name: "missing anchor", setup: "echo b >f", fleet: add + ", insertBefore: a", ansible: add + ", insertbefore: a"},
		{name: "missing file", fleet: add, fails: "does not exist"},
		{name: "created", fleet: add + ", create: true"},
		{name: "removed twice", setup: `printf 'k=2\r\na\nk=2' >f`, fleet: add + ", state: absent"},
		{name: "nothing to remove", fleet: add + ", state: absent"},
		{name: "CRLF", setup: `printf 'a\r\nk=1\r\n' >f`, fleet: set, want: "f 644 0 a^M$ k=2^M$", differs: "Ansible mixes line endings"},
		{name: "line does not match", setup: `printf 'x\nx\n' >f`, fleet: add + ", regexp: x", want: "f 644 0 k=2$ k=2$", differs: "Ansible replaces one more in each run"},
		{name: "link", setup: "touch g; ln -s g f", fleet: add},
	}}.run(t)
}

func TestAnsibleBlock(t *testing.T) {
	const file = "path: /srv/t/f, marker: '{mark}'"
	const set = file + `, block: "x\n\n y\n"`
	ansibleSuite{action: "fleet:block", module: "blockinfile", reset: filesReset, probe: filesProbe, cases: []ansibleCase{
		{name: "empty", setup: "touch f", fleet: set},
		{name: "no final newline", setup: "printf a >f; chown 71 f; chmod 600 f", fleet: set},
		{name: "edited", setup: `printf 'a\nBEGIN\nold\nEND\nz' >f`, fleet: set},
		{name: "only markers", setup: `printf 'BEGIN\nEND\n' >f`, fleet: set},
		{name: "another block", setup: `printf 'BEGIN 2\n\351\nEND 2\n' >f`, fleet: set},
		{name: "anchor", setup: `printf 'a\nb\nb\n' >f`, fleet: set + ", insertBefore: b", ansible: set + ", insertbefore: b"},
		{name: "missing file", fleet: set, fails: "does not exist"},
		{name: "created", fleet: set + ", create: true"},
		{name: "removed", setup: `printf 'a\nBEGIN\nold\nEND\nz\n' >f`, fleet: file + ", state: absent"},
		{name: "empty text", setup: `printf 'BEGIN\nold\nEND\n' >f`, fleet: file + ", block: ''"},
		{name: "CRLF", setup: `printf 'BEGIN\r\nEND\r\n' >f`, fleet: file + ", block: x", want: "f 644 0 BEGIN^M$ x^M$ END^M$", differs: "Ansible adds a second block"},
		{name: "lost marker", setup: `printf 'BEGIN\na\n' >f`, fleet: set, want: "f 644 0 BEGIN$ a$", fails: "repair", differs: "Ansible adds a second block"},
		{name: "reversed", setup: `printf 'END\na\nBEGIN\n' >f`, fleet: set, want: "f 644 0 END$ a$ BEGIN$", fails: "repair", differs: "Ansible deletes the lines between"},
	}}.run(t)
}

func TestAnsibleTree(t *testing.T) {
	const ours, theirs = "path: /srv/t/d, source: s", "dest: /srv/t/d, src: s/"
	files := map[string]string{"s/a b": "1", "s/sub/.c": "2"}
	s := ansibleSuite{action: "fleet:tree", module: "ansible.posix.synchronize", collections: []string{"ansible/posix"}, reset: filesReset, probe: filesProbe}
	for _, c := range [][3]string{
		{"missing", ""},
		{"extra files", "mkdir -p d/x/y; touch d/.hidden d/x/y/z"},
		{"same size", "mkdir d; printf 2 >'d/a b'"},
		{"file for directory", "mkdir d; touch d/sub"},
		{"directory for file", "mkdir -p 'd/a b/x'"},
		{"link for directory", "mkdir d out; touch out/mine; ln -s ../out d/sub"},
		{"link for file", "mkdir d; touch mine; ln -s ../mine 'd/a b'"},
		{"extra link and pipe", "mkdir d out; touch out/mine; ln -s ../out d/l; mkfifo d/p"},
		{"kept", "mkdir -p d/logs; touch d/logs/a.log d/logs/b", "*.log"},
	} {
		keep := cmp.Or(c[2], "nothing")
		s.cases = append(s.cases, ansibleCase{
			name: c[0], setup: c[1], files: files, fleet: ours + ", purge: true, keep: '" + keep + "'",
			ansible: theirs + ", delete: true, checksum: true, rsync_opts: [--force, '--exclude=" + keep + "']",
		})
	}
	s.cases = append(s.cases,
		ansibleCase{name: "no purge", setup: "mkdir -m 700 d; touch d/x 'd/a b'; chmod 600 d/*", files: files, module: "copy", fleet: ours, ansible: theirs},
		ansibleCase{name: "modes", files: files, module: "copy", fleet: ours + ", mode: '0640', directoryMode: '0750'", ansible: theirs + ", mode: '0640', directory_mode: '0750'"},
	)
	s.run(t)
}
