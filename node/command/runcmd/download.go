package runcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/rmtree"
	"fleet/node/system/immutable"
	"fleet/node/system/outbound"
	"fleet/node/system/process"
	"fleet/node/system/safelink"
)

// Download is SSM's plugin that downloads files to the host from HTTP, Git, S3 or a document
// included with the command.
type Download struct{}

// placeScript defines the shell function "place FROM TO NAME", which copies downloaded content to its
// destination. It is a script so that it runs as the command's account, and writes only where that
// account has permission. If FLEET_EXECUTABLE is set, it makes the files executable.
//
// If FLEET_RESOLVED is set, the agent has followed the safe links in TO, and enter checks that no other
// has appeared since. Otherwise the account follows them, with its own permissions. A link below TO is
// never followed, because an earlier download may have created it.
//
// If FROM is a directory, its content is merged into TO. The nested "sh -c", in which $0 is TO, first
// checks that none of the paths to be written is a symbolic link there.
//
// If FROM is a file, it is copied to TO, or to TO/NAME if TO is a directory or ends in a slash. An
// existing readable file keeps its owner and mode: "cp -p" copies it to a temporary directory next to
// it, the copy gets the new content, and mv puts it in place. Unlike writing to the file itself, that
// also works for a running program. Anything else is removed first.
const placeScript = `set -e
enter() {
	mkdir -p -- "$1/"
	cd -P -- "$1/"
	[ -z "$FLEET_RESOLVED" ] || [ "$(pwd -P)" = "${1:-/}" ] ||
		{ echo "cannot download to $1: a symbolic link appeared in that path" >&2; exit 1; }
}
place() {
	to=$2
	if [ -d "$1" ]; then
		[ -z "$FLEET_EXECUTABLE" ] || find "$1/." -name .git -prune -o -type f -exec chmod u+x {} +
		enter "${to%/}"
		(cd "$1" && find . ! -name . ! -type l -exec sh -c 'for f; do
			[ ! -L "$0/$f" ] || { echo "cannot download to $0: ${f#./} is a symbolic link there; remove it" >&2; exit 1; }
		done' "$to" {} +)
		[ ! -d "$1/.git" ] || rm -rf .git # gitScript has checked it
		cp -RPf -- "$1/." .
	else
		if [ -d "$to" ] || [ "$to" != "${to%/}" ]; then
			to=${to%/}/$3
		elif [ -L "$to" ] && [ -z "$FLEET_RESOLVED" ]; then
			to=$(readlink -f -- "$to")
		fi
		enter "${to%/*}"
		file=./${to##*/}
		[ ! -L "$file" ] || { echo "$to is a symbolic link; to write through it, make it the destination" >&2; exit 1; }
		if [ -f "$file" ] && [ -r "$file" ]; then (
			new=$(mktemp -d ./.fleet.XXXXXX)
			trap 'rm -rf -- "$new"' EXIT
			cp -pP -- "$file" "$new/file"
			(
				cd "$new"
				[ ! -L file ] || exit 1
				if [ -w file ]; then cat -- "$1" >file; else chmod u+w file; cat -- "$1" >file; chmod u-w file; fi
			)
			mv -f -- "$new/file" "$file"
		) else
			rm -f -- "$file"
			cp -- "$1" "$file"
		fi
		[ -z "$FLEET_EXECUTABLE" ] || chmod u+x "$file"
	fi
	echo "Content downloaded to $to"
}
`

var startsWithDrive = lazyregexp.New(`^[A-Za-z]:[\\/]`)

// Run fetches the content and copies it to the step's destination.
func (Download) Run(ctx context.Context, t *Task) Outcome {
	in, err := t.Step.Download(t.Carried)
	if err != nil {
		return failed("%v", err)
	}
	timeout, err := t.Step.Timeout()
	if err != nil {
		return failed("%v", err)
	}

	// A path that is absolute only on another system shows that the step was written for that system.
	// Skip it, like the scripts that would use its files.
	canSkip := t.Step.Action == document.ActionDownload && !t.Step.Old
	if canSkip && !filepath.IsAbs(in.Destination) {
		switch {
		case strings.HasPrefix(in.Destination, "/"):
			return skippedAsUnsupported("a destinationPath without a drive", platform())
		case startsWithDrive.MatchString(in.Destination):
			return skippedAsUnsupported("a destinationPath with a drive", platform())
		}
	}
	return download(ctx, t, in, timeout)
}

// download fetches a source to a staging path in the command's directory, and runs placeScript to
// copy it to the destination. The script itself clones a Git source; the agent fetches all others.
func download(ctx context.Context, t *Task, in document.Source, timeout time.Duration) Outcome {
	if runtime.GOOS == "windows" {
		return downloadWithoutShell(ctx, t, in, timeout)
	}
	to, err := destination(t, in.Destination)
	if err != nil {
		return failed("%v", err)
	}

	spec := process.Spec{
		Dir:     "/",
		Env:     t.Env,
		Stdout:  t.Stdout,
		Stderr:  t.Stderr,
		Timeout: timeout,
		Grace:   grace,
		Limits:  scriptLimits,
	}
	inDownloadDir := !filepath.IsAbs(in.Destination)
	if inDownloadDir || t.Step.Action == document.ActionDownloadScripts {
		spec.Env = append(slices.Clip(spec.Env), "FLEET_EXECUTABLE=1")
	}
	if t.Account.Own && !inDownloadDir {
		to, err = resolveDestination(to)
		if err != nil {
			return failed("%v", err)
		}
		spec.Env = append(slices.Clip(spec.Env), "FLEET_RESOLVED=1")
	}

	staging := fmt.Sprintf("download-%d", t.Number)
	name := in.Name()
	script := placeScript + `place "$@"`
	if in.Git != nil {
		script = placeScript + gitScript
		spec.Env = append(gitEnvironment(in.Git, os.Getenv), spec.Env...)
	} else {
		defer rmtree.In(t.Dir, staging) //nolint:errcheck // removed with the command's directory anyway

		var failure *Outcome
		name, failure = fetchWithin(ctx, t, in, staging, timeout)
		if failure != nil {
			return *failure
		}
	}

	from := filepath.Join(t.DirPath, staging)
	spec.Args = []string{"/bin/sh", "-c", script, "sh", from, to, name} // "sh" becomes $0
	exit, err := t.Start(ctx, spec)
	if err != nil {
		return startFailureOutcome(ctx, err)
	}
	return shellOutcome(ctx, exit, timeout, t.Limits)
}

// fetchWithin downloads a source other than Git to the path to, within the command's directory. It
// returns the content's own name, or the step's outcome if the download did not succeed.
func fetchWithin(ctx context.Context, t *Task, in document.Source, to string, timeout time.Duration) (name string, failure *Outcome) {
	fetching, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var err error
	if in.Type == "S3" {
		name, err = fetchS3(fetching, t, in, to)
	} else {
		name = in.Name()
		err = fetchSource(fetching, t, in, to)
	}

	// A cancellation or timeout also causes an error, so check for those first.
	switch {
	case ctx.Err() != nil:
		return "", new(StoppedOutcome(ctx, noExitCode))
	case fetching.Err() != nil:
		return "", &Outcome{State: fleet.ExecutionTimedOut, Code: noExitCode, Reason: fmt.Sprintf("timed out after %s", timeout)}
	case err != nil:
		return "", new(failed("%s: %v", in.Type, err))
	}
	return name, nil
}

// destination resolves a step's destinationPath. A relative path is in the command's download directory.
func destination(t *Task, given string) (string, error) {
	if filepath.IsAbs(given) {
		return given, nil
	}
	if given != "" && !filepath.IsLocal(given) {
		return "", fmt.Errorf("destinationPath %.200q is outside the command's directory", given)
	}

	path := filepath.Join(t.DirPath, "downloads", given)
	if given == "" || endsInSeparator(given) {
		path += "/" // Join drops the slash, by which placeScript recognizes a directory
	}
	return path, nil
}

// resolveDestination follows the links in a path that the agent's own account writes to.
func resolveDestination(path string) (string, error) {
	resolved, err := safelink.Resolve(path)
	if err != nil {
		return "", err
	}
	if err := immutable.Check(resolved); err != nil {
		return "", err
	}
	if endsInSeparator(path) && !endsInSeparator(resolved) {
		resolved += "/"
	}
	return resolved, nil
}

// endsInSeparator reports whether a path ends in a slash, or on Windows in a backslash.
func endsInSeparator(path string) bool { return strings.HasSuffix(filepath.ToSlash(path), "/") }

// openCredentials fills in the secrets that a user name and password, or a pair of keys, refer to.
func openCredentials(ctx context.Context, t *Task, id, secret string) (openedID, openedSecret string, err error) {
	opened, _, err := document.OpenSecrets([]string{id, secret}, func(name string, version uint32) (string, error) {
		return t.secret(ctx, name, version)
	})
	if err != nil {
		return "", "", err
	}
	return opened[0], opened[1], nil
}

// fetchSource downloads a step's source to a file in the command's directory.
func fetchSource(ctx context.Context, t *Task, in document.Source, name string) (err error) {
	f, err := t.Dir.OpenFile(name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	switch {
	case in.Carried():
		content, err := t.Carried(document.Documents, in.Info["name"])
		if err != nil {
			return err
		}
		_, err = f.Write(content)
		return err
	case in.Type == "HTTP":
		user, password, err := openCredentials(ctx, t, in.Info["username"], in.Info["password"])
		if err != nil {
			return err
		}
		request := outbound.Request{
			URL:      in.Info["url"],
			User:     user,
			Password: password,
			SHA256:   in.Info["sha256"],
			Insecure: strings.EqualFold(in.Info["allowInsecureDownload"], "true"),
		}
		return outbound.Fetch(ctx, request, &spaceCheckWriter{to: f, space: t.Space})
	}
	return fmt.Errorf("unsupported sourceType %s", in.Type)
}

const spaceCheckEvery = 8 << 20 // bytes

// spaceCheckWriter is a writer that fails when the disk is nearly full.
type spaceCheckWriter struct {
	to    io.Writer
	space func() error
	since int // bytes written since the last check
}

func (w *spaceCheckWriter) Write(b []byte) (int, error) {
	w.since += len(b)
	if w.since > spaceCheckEvery && w.space != nil {
		if err := w.space(); err != nil {
			return 0, err
		}
		w.since = 0
	}
	return w.to.Write(b)
}
