// Package model is the part of SSM's service model that the gateway serves: Go types for
// its shapes, and validation of requests against its limits.
//
// scripts/ssmmodel generates ssm.json and shapes.gen.go from the model in botocore 1.43
// (Copyright Amazon.com, Inc. or its affiliates, Apache License 2.0).
package model

import (
	_ "embed"
	"encoding/json"
	"regexp"
	"sync"
)

//go:embed ssm.json
var encoded []byte

// A Service holds the operations and shapes of an AWS service model.
type Service struct {
	Operations map[string]*Operation // all of SSM's; nil for those whose shapes are left out
	Shapes     map[string]*Shape
}

// An Operation names its shapes and the codes of its errors.
type Operation struct {
	Input, Output string
	Errors        []string
}

// A Shape is a type with its limits. It refers to other shapes by name.
type Shape struct {
	Type           string
	Members        map[string]string // for a structure, the shape name of each member
	Key, Item      string            // shape names of a map's keys, and of a map's or list's items
	Required, Enum []string
	Min, Max       *int64 // bounds on a number's value, or on the length of any other type
	Pattern        string

	pattern func() *regexp.Regexp
}

// SSM returns the model, which callers must not modify.
var SSM = sync.OnceValue(func() *Service {
	s := new(Service)
	if err := json.Unmarshal(encoded, s); err != nil {
		panic(err)
	}
	for _, shape := range s.Shapes {
		shape.pattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:` + shape.Pattern + `)$`) })
	}
	return s
})

// Member returns the shape of a structure's member, or nil. A list stands for its items.
func (s *Shape) Member(name string) *Shape {
	if s.Type == "list" {
		return SSM().Shapes[s.Item].Member(name)
	}
	return SSM().Shapes[s.Members[name]]
}
