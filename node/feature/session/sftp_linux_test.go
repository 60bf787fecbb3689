package session

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

// sftpServers returns the command lines of OpenSSH's server and of ours.
func sftpServers(t testing.TB) (openssh, ours string) {
	t.Helper()
	own, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	_, noClient := exec.LookPath("sftp")
	for _, dir := range []string{"/usr/lib/openssh", "/usr/libexec/openssh", "/usr/lib/ssh"} {
		if server, err := exec.LookPath(dir + "/sftp-server"); err == nil && noClient == nil {
			return server, own + " " + ChildCommand + " " + childFiles
		}
	}
	if os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
		t.Fatal("sftp or sftp-server is not installed")
	}
	t.Skip("sftp or sftp-server is not installed")
	return "", ""
}

const sftpFixture = `set -e
mkdir -p dir/sub empty many locked
echo content >file; echo other >other; echo secret >locked/file; seq 100000 >big; head -c 1000 big >part; cp part part2
touch dir/setuid 'dir/a b' "$(printf 'dir/\377\n-')" $(seq -f many/%g 110)
mkfifo dir/fifo; chmod 6741 dir/setuid; chmod 1777 dir/sub
ln -s dir/sub link; ln -s file filelink; ln -s nowhere dangling; ln -s loop loop; ln -s "$PWD/dir" absolute; ln -s sub dir/link
find . -depth -exec touch -h -d @1000000000 {} +
chmod 0 locked
`

// sftpShell runs a script in dir. Root loses its exemption from file permissions.
func sftpShell(t testing.TB, dir, script string) *exec.Cmd {
	args := []string{"sh", "-c", "umask 007; " + script}
	if os.Geteuid() == 0 {
		args = append([]string{"setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"}, args...)
	}
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	return cmd
}

// compareSFTP runs a scenario against both servers, then compares its transcripts and
// the resulting files.
func compareSFTP(t *testing.T, scenario func(dir, server string) []string) {
	openssh, ours := sftpServers(t)
	run := func(server string) []string {
		dir := t.TempDir()
		if out, err := sftpShell(t, dir, sftpFixture).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		lines := scenario(dir, server)
		_ = os.Chmod(dir+"/locked", 0o700)
		err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}
			var content []byte
			if info.Mode().IsRegular() {
				content, err = os.ReadFile(path)
			}
			target, _ := os.Readlink(path)
			st := info.Sys().(*syscall.Stat_t)
			lines = append(lines, fmt.Sprintf("%q %v %d:%d links=%d time=%d %q %x", path, info.Mode(), st.Uid, st.Gid, st.Nlink,
				pastTime(uint32(st.Mtim.Sec)), target, sha256.Sum256(content)))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Split(strings.ReplaceAll(strings.Join(lines, "\n"), dir, "DIR"), "\n")
	}
	want, got := run(openssh), run(ours)
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("line %d\nfleet:   %.500s\nOpenSSH: %.500s", i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d lines, want %d", len(got), len(want))
	}
}

// pastTime keeps the times that a test sets and hides those from the clock.
func pastTime(seconds uint32) uint32 { return min(seconds, 1_500_000_000) }

// sftpProbe sends single requests to a server and keeps a transcript.
type sftpProbe struct {
	t     *testing.T
	in    io.Writer
	out   io.Reader
	lines []string
}

// call returns the handle, if the reply has one. Handles are the []byte fields.
func (s *sftpProbe) call(kind byte, fields ...any) (handle []byte) {
	p := s.exchange(kind, fields...)
	var reply any = p.rest
	switch p.kind {
	case sftpHandle:
		handle, reply = []byte(p.readString()), ""
	case sftpAttrs:
		a := p.readAttrs()
		a.atime, a.mtime = pastTime(a.atime), pastTime(a.mtime)
		reply = fmt.Sprint(a)
	case sftpName:
		var names []string
		for ; p.kind == sftpName; p = s.exchange(kind, fields...) {
			for range p.readUint32() {
				names = append(names, fmt.Sprint(p.readString(), "|", p.readString(), "|", p.readAttrs().mode))
			}
			if kind != sftpReaddir {
				break
			}
		}
		slices.Sort(names)
		reply = names
	case sftpExtendReply:
		switch fields[0] {
		case extLimits:
			clear(p.rest[24:]) // open files
		case extStatvfs, extFstatvfs:
			clear(p.rest[24:64]) // free blocks and inodes change
		}
	}
	fields = slices.DeleteFunc(fields, func(f any) bool { _, ok := f.([]byte); return ok })
	s.lines = append(s.lines, fmt.Sprintf("%d %.80q: %d %q", kind, fmt.Sprint(fields), p.kind, reply))
	return handle
}

func (s *sftpProbe) exchange(kind byte, fields ...any) packet {
	request := sftpPacket(kind, fields...)
	request[8] = 3 // request ID, or protocol version
	_, err := s.in.Write(request)
	var size uint32
	err = errors.Join(err, binary.Read(s.out, binary.BigEndian, &size))
	b := make([]byte, size)
	if _, readErr := io.ReadFull(s.out, b); err != nil || readErr != nil || b[4] != 3 {
		s.t.Fatalf("request %d %v: reply %q, %v, %v", kind, fields, b, err, readErr)
	}
	return packet{kind: b[0], rest: b[5:]}
}

var sftpPaths = []string{
	"", "file/", "file/..", "file/x", "link/..", "link/../new", "absolute/sub/", "missing/", "missing/x", "missing/..", "dir//./sub",
	"locked/file", "filelink", "dangling", "link", "loop", "file", "empty", "dir", "missing", "dir/a b", "dir/\xff\n-", strings.Repeat("n", 300),
}

func TestSFTPMatchesOpenSSH(t *testing.T) {
	testcheck.Long(t)
	const zero = int64(0)
	attrs := []any{attrOwner | attrMode | attrTimes, os.Getuid(), 1, 0o1750, 1000, 2000}
	for name, requests := range map[string]func(s *sftpProbe, path string){
		"inspect": func(s *sftpProbe, path string) {
			for _, kind := range []byte{sftpStat, sftpLstat, sftpRealpath, sftpReadlink} {
				s.call(kind, path)
			}
			s.call(sftpExtend, extExpand, "~/"+path)
			s.call(sftpExtend, extStatvfs, path)
			h := s.call(sftpOpendir, path)
			s.call(sftpReaddir, h)
			s.call(sftpClose, h)
		},
		"rm":    func(s *sftpProbe, path string) { s.call(sftpRemove, path) },
		"rmdir": func(s *sftpProbe, path string) { s.call(sftpRmdir, path) },
		"mkdir": func(s *sftpProbe, path string) {
			s.call(sftpMkdir, path, 0)
			s.call(sftpMkdir, path+"2", attrMode, 0o1715)
		},
		"setstat": func(s *sftpProbe, path string) {
			s.call(sftpSetstat, path, attrSize|attrMode, int64(3), 0o4700)
			s.call(sftpSetstat, path, attrs)
		},
		"lsetstat": func(s *sftpProbe, path string) {
			s.call(sftpExtend, extLsetstat, path, attrSize, zero)
			s.call(sftpExtend, extLsetstat, path, attrs)
		},
		"rename": func(s *sftpProbe, path string) {
			for _, other := range []string{"other", "many", "new"} {
				s.call(sftpRename, other, path)
				s.call(sftpRename, path, other)
			}
		},
		"posix-rename": func(s *sftpProbe, path string) {
			s.call(sftpExtend, extRename, path, "other")
			s.call(sftpExtend, extRename, path, "empty")
		},
		"link": func(s *sftpProbe, path string) {
			s.call(sftpSymlink, path, path+".soft")
			s.call(sftpExtend, extHardlink, path, path+".hard")
		},
		"open": func(s *sftpProbe, path string) {
			for _, flags := range []int{0, openRead, openWrite | openCreate | openExclusive, openWrite | openCreate | openTruncate, openWrite | openAppend, openRead | openWrite} {
				h := s.call(sftpOpen, path, flags, attrMode, 0o757)
				s.call(sftpWrite, h, int64(2), "data")
				for _, offset := range []int64{0, 100, -1} {
					s.call(sftpRead, h, offset, 100)
				}
				s.call(sftpFstat, h)
				s.call(sftpFsetstat, h, attrSize, int64(9))
				s.call(sftpFsetstat, h, attrs)
				s.call(sftpExtend, extFstatvfs, h)
				s.call(sftpClose, h)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			probeSFTP(t, func(s *sftpProbe) {
				for _, path := range sftpPaths {
					requests(s, path)
				}
			})
		})
	}
	t.Run("extensions", func(t *testing.T) {
		own, err := user.Current()
		if err != nil {
			t.Fatal(err)
		}
		now := int(time.Now().Unix()) - 3600
		probeSFTP(t, func(s *sftpProbe) {
			s.call(sftpSetstat, "many/1", attrTimes, now, now)
			s.call(sftpReaddir, s.call(sftpOpendir, "many"))
			s.call(sftpExtend, extLimits)
			s.call(sftpExtend, "unknown@example.com")
			for _, path := range []string{"", "~", "~root", "~daemon/", "~daemon/new", "~no-such-user/x", "a~", "/", "/.."} {
				s.call(sftpExtend, extExpand, path)
			}
			s.call(sftpExtend, extHome, own.Username)
			s.call(sftpExtend, extHome, "no-such-user")
			s.call(sftpExtend, extNames, appendFields(nil, 0, 1, 54321), appendFields(nil, 54321, 0))
			from, to := s.call(sftpOpen, "big", openRead, 0), s.call(sftpOpen, "copy", openWrite|openCreate, 0)
			s.call(sftpRead, from, zero, 0)
			s.call(sftpRead, from, zero, 1<<30)
			for _, length := range []int64{0, 5, 1 << 30} {
				s.call(sftpExtend, extCopy, from, int64(7), length, to, length%7)
			}
			s.call(sftpExtend, extCopy, from, zero, zero, from, zero)
			s.call(sftpExtend, extCopy, to, zero, zero, from, zero)
			s.call(sftpExtend, extFsync, to)
			s.call(sftpExtend, extFsync, "none")
		})
	})
}

func probeSFTP(t *testing.T, requests func(*sftpProbe)) {
	compareSFTP(t, func(dir, server string) []string {
		cmd := sftpShell(t, dir, "exec "+server)
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		testcheck.NoError(t, errors.Join(inErr, outErr, cmd.Start()))
		s := &sftpProbe{t: t, in: in, out: out}
		s.call(sftpInit)
		requests(s)
		testcheck.NoError(t, errors.Join(in.Close(), cmd.Wait()))
		return s.lines
	})
}

func TestSFTPClientsMatchOpenSSH(t *testing.T) {
	const batch = `ls -la dir
-rmdir file
-rm empty
-put file locked/
put big uploaded
put -pf big preserved
get -p big downloaded
reput big part
reget big part2
put -r dir/sub tree
cp big copied
rename other file
chmod 640 file
cd link
cd ..
pwd
`
	compareSFTP(t, func(dir, server string) []string {
		wrapper := filepath.Join(t.TempDir(), "server") // scp -D takes no arguments
		testcheck.NoError(t, os.WriteFile(wrapper, []byte("#!/bin/sh\nexec "+server), 0o700))
		cmd := sftpShell(t, dir, "S="+wrapper+`; sftp -b - -D $S && scp -D $S file "host:~daemon/../../..$PWD/empty/" &&
scp -rp -D $S empty host:~/new && ! scp -D $S file host:~no-such-user/`)
		cmd.Stdin = strings.NewReader(batch)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", server, err, out)
		}
		return []string{string(out)}
	})
}

// An incomplete request is never executed with a shortened path or shortened data.
func FuzzSFTPRequest(f *testing.F) {
	f.Add(sftpPacket(sftpWrite, "3", int64(0), "data"))
	f.Add(sftpPacket(sftpExtend, extLsetstat, "a", attrMode, 0o600))
	f.Add(sftpPacket(sftpRemove, "abc"))
	f.Add([]byte{255, 255, 255, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		want, data, err := readSFTPRequest(bytes.NewReader(b), make([]byte, 1024))
		if err != nil {
			return
		}
		shorter := appendFields(nil, b[4:3+binary.BigEndian.Uint32(b)])
		if got, rest, err := readSFTPRequest(bytes.NewReader(shorter), make([]byte, 1024)); err == nil && (got != want || !bytes.Equal(rest, data)) {
			t.Errorf("%+v without its last byte decodes as %+v", want, got)
		}
	})
}

// BenchmarkSFTP measures both servers with OpenSSH's client, without a network.
func BenchmarkSFTP(b *testing.B) {
	openssh, ours := sftpServers(b)
	for _, verb := range []string{"get", "put"} {
		for name, server := range map[string]string{"openssh": openssh, "fleet": ours} {
			b.Run(verb+"/"+name, func(b *testing.B) {
				dir := b.TempDir()
				b.SetBytes(256 << 20)
				for b.Loop() {
					script := fmt.Sprintf("truncate -s 256M big; echo %s big /dev/null | sftp -b - -D '%s'", verb, server)
					if out, err := sftpShell(b, dir, script).CombinedOutput(); err != nil {
						b.Fatalf("%v: %s", err, out)
					}
				}
			})
		}
	}
}
