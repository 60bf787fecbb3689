package sessioncmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/playback"
	"fleet/node/protocol/sessioncast"
)

// isRecordingFile tells a path from a session ID, which has no dot or slash.
func isRecordingFile(arg string) bool { return strings.ContainsAny(arg, `./\`) }

// replayFile plays a recording that was downloaded from a bucket. It needs no fleet.
func replayFile(env *cmdenv.Env, c *cli.Context, keys []age.Identity, pause time.Duration) error {
	f, err := os.Open(c.Args().First())
	if err != nil {
		return err
	}
	defer f.Close()

	plain := bufio.NewReader(sessioncast.OpenFile(f, keys...))
	_, err = plain.Peek(1)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return err
	}
	if err != nil {
		return fmt.Errorf("%s is not a valid recording: %w", f.Name(), err)
	}
	return play(env, c, plain, pause)
}

// play replays a decrypted recording, prints its transcript, or with --cast copies it to stdout.
func play(env *cmdenv.Env, c *cli.Context, plain io.Reader, pause time.Duration) error {
	if err := env.MakeOutputPrivate(); err != nil {
		return err
	}
	if wantsTranscript(c) {
		return printTranscript(env, c, plain)
	}
	if opt.Cast.Get(c) {
		_, err := io.Copy(env.Out, plain)
		return err
	}

	r, err := sessioncast.OpenRecording(plain)
	if err != nil {
		return err
	}
	return playback.Player{Speed: opt.Speed.Get(c), Pause: pause}.Play(c.Context, env.Out, r)
}
