package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"fleet/node/api/localapi"
	"fleet/node/system/adminpipe"
)

// noUnixSockets is WSAEAFNOSUPPORT: Windows before 2018, and Wine.
const noUnixSockets = syscall.Errno(10047)

// listenLocal opens the local socket.
func (h *hostServices) listenLocal() error {
	if h.cfg.Socket == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(h.cfg.Socket), 0o755); err != nil {
		return fmt.Errorf("open local socket: %w", err)
	}

	pipe, err := adminpipe.Listen(h.cfg.Socket)
	hasPipe := err == nil
	if hasPipe {
		h.life.Run("local pipe", func(ctx context.Context) error { return localapi.Serve(ctx, pipe, h, h.Log("api")) })
	} else if !errors.Is(err, errors.ErrUnsupported) {
		h.log.Warn("cannot create the named pipe for administrators", "err", err)
	}

	l, err := localapi.Listen(h.cfg.Socket)
	if runtime.GOOS == "windows" && errors.Is(err, noUnixSockets) {
		h.log.Info("this version of Windows has no Unix sockets: only administrators can query the agent locally")
		return nil
	}
	if err != nil && hasPipe { // after a crash, Windows may refuse to open or remove the socket's file
		h.log.Warn("cannot open the local socket: only administrators can query the agent locally", "err", err)
		return nil
	}
	if err != nil {
		return err
	}

	h.life.Run("local socket", func(ctx context.Context) error {
		return localapi.Serve(ctx, l, h, h.Log("api"))
	})
	return nil
}
