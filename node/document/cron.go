package document

// A step of ActionCron manages one cron job, which has its own file in /etc/cron.d. This file
// translates such a step into a step of ActionFile, so that hosts manage it like any other file.
// A step is "resolved" once the values of the document's parameters have been substituted.

import (
	"cmp"
	"errors"
	"fmt"
	"path"

	"fleet/node/spec/actions"
	"fleet/node/spec/crontab"
)

// Cron is what a step of ActionCron asks for.
type Cron struct {
	File *Step  // a step of ActionFile that writes or removes the job
	User string // the account that runs the job; "" if it is removed

	Job *crontab.Job // nil if it is removed
}

// CronPath returns the file that a resolved step of ActionCron manages.
func (s *Step) CronPath() (string, error) { return crontab.Path(s.inputLine("name")) }

// Cron reads the inputs of a resolved step of ActionCron.
func (s *Step) Cron() (Cron, error) {
	target, err := s.CronPath()
	if err != nil {
		return Cron{}, err
	}

	state := cmp.Or(s.inputWord("state"), "present")
	file := &Step{
		Name:   s.Name,
		Action: ActionFile,
		Inputs: map[string]any{"path": target, "state": state, "check": s.Inputs["check"]},
	}
	if state == "absent" {
		return Cron{File: file}, nil
	}
	if state != "present" {
		return Cron{}, fmt.Errorf("invalid state %.40q: expected present or absent", state)
	}

	if _, isList := s.Inputs["command"].([]any); isList {
		return Cron{}, errors.New("the command must be one line, not a list")
	}
	environment, ok := Strings(s.Inputs["environment"])
	if !ok && s.Inputs["environment"] != nil {
		return Cron{}, errors.New("environment: expected a list of NAME=VALUE")
	}

	job := &crontab.Job{
		Schedule:    s.inputLine("schedule"),
		User:        cmp.Or(s.inputLine("user"), "root"),
		Command:     s.inputLine("command"),
		Environment: environment,
	}
	content, err := job.Format()
	if err != nil {
		return Cron{}, err
	}

	// cron ignores a file that any other user can write.
	file.Inputs["owner"] = "0" // root
	file.Inputs["mode"] = "644"
	file.Inputs["content"] = content
	return Cron{File: file, User: job.User, Job: job}, nil
}

// lintCron checks a step of ActionCron, unless it depends on a parameter.
func (s *Step) lintCron(warn warnFunc) {
	for _, name := range actions.All[ActionCron].Inputs {
		if isTemplate(s.inputLine(name)) {
			return
		}
	}
	if _, err := s.Cron(); err != nil {
		warn(s.spot.key("inputs"), "the step will fail: %v", err)
	}
}

// lintCronFiles warns if a step that changes files, such as ActionFile, writes jobs that cron would
// not run. sources are the files that the step copies, with paths relative to its input "path".
func (s *Step) lintCronFiles(sources []SourceFile, warn warnFunc) {
	if state := s.inputWord("state"); state == "absent" || state == "directory" {
		return
	}

	// Text in the step itself is checked like a single source file at the step's path.
	if text, ok := s.inlineText(); ok {
		sources = []SourceFile{{Path: ".", Content: text}}
	}

	inputs := s.spot.key("inputs")

	// The mode is -1 if it is not set, and 0 if it is invalid, which valueMistake reports.
	mode, _ := ParseMode(s.inputLine("mode"))
	othersCanWrite := mode > 0 && mode&0o022 != 0

	for _, f := range sources {
		target := path.Join(s.inputLine("path"), f.Path)
		if crontab.HasIgnoredName(target) {
			warn(inputs.key("path"), "on Debian and Ubuntu, cron ignores %s; use only letters, digits, _ and - in its name", target)
		}
		if !crontab.IsTable(target) {
			continue
		}

		if othersCanWrite {
			warn(inputs.key("mode"), "cron ignores %s if its group or others can write to it", target)
		}
		if s.Action == ActionLine || s.Action == ActionBlock {
			f.Content += "\n" // the host adds the final newline for these actions, so it is not missing
		}
		for _, mistake := range crontab.Mistakes(f.Content) {
			warn(inputs, "%s: %s", target, mistake)
		}
	}
}
