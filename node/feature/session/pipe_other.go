//go:build !linux

package session

import "os"

func enlargePipe(*os.File) {}
