package config

// This file assembles a Config. It starts from the defaults, and applies the file, the environment
// and the flags in that order. It records the source of each value, so that errors can name it.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

const maxFile = 64 << 10

// fromDataDir is the source reported for a socket path derived from the data directory.
const fromDataDir = "from data-dir"

// Sources is where Load looks.
type Sources struct {
	// File is the path of the configuration file. One that does not exist is
	// an error only when FileRequired.
	File         string
	FileRequired bool

	// Getenv looks up an environment variable.
	Getenv func(string) string

	// Flags are the flags that were given, by name.
	Flags map[string]string
}

// Load reads all sources and validates the result.
func Load(s Sources) (*Config, error) {
	c, err := Read(s)
	if err != nil {
		return nil, err
	}
	if err := c.Validate(); err != nil {
		return nil, err
	}
	return c, nil
}

// Read is Load without validation. It fails only if a source cannot be read.
func Read(s Sources) (*Config, error) {
	c := Default()
	if s.File != "" {
		b, err := readFile(s.File)
		switch {
		case errors.Is(err, fs.ErrNotExist) && !s.FileRequired: // the defaults apply
		case err != nil:
			return nil, fleet.Errorf(fleet.Invalid, "configuration file %s: %w", s.File, err)
		default:
			if err := c.merge(b, s.File); err != nil {
				return nil, err
			}
		}
	}

	for _, set := range settings {
		if s.Getenv != nil {
			if v := s.Getenv(set.env); v != "" {
				*set.field(c) = v
				c.sources[set.key] = set.env
			}
		}
		if v, ok := s.Flags[set.flag]; ok && set.flag != "" {
			*set.field(c) = v
			c.sources[set.key] = "--" + set.flag
		}
	}

	if c.Socket == "" {
		c.Socket = DefaultSocket
		if filepath.Clean(c.DataDir) != DefaultDataDir {
			c.Socket = filepath.Join(c.DataDir, "fleet.sock")
		}
		c.sources["socket"] = fromDataDir
	}
	return c, nil
}

// File is the configuration file that was read; "" for none.
func (c *Config) File() string { return c.file }

func readFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() > maxFile {
		return nil, fmt.Errorf("too large: %d bytes, the limit is %d", info.Size(), maxFile)
	}

	if path == DefaultFile { // on Windows, any user can create its directory first
		dir := filepath.Dir(path)
		why, err := private.InsecureDir(dir)
		if err != nil {
			return nil, err
		}
		if why != "" {
			return nil, fmt.Errorf("its directory is insecure: %s; if you trust its contents, run: %s", why, private.RepairCommand(dir))
		}
	}
	return os.ReadFile(path)
}

// Source returns where a key's value came from: a file, "FLEET_…", "--flag" or "default".
func (c *Config) Source(key string) string {
	if s, ok := c.sources[key]; ok {
		return s
	}
	return "default"
}
