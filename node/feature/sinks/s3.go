package sinks

import "errors"

func newS3(Config) (Sink, error) { return nil, errors.New("not implemented") }
