package raftfsm

import (
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func createOperator(s *step, e *entry.CreateOperator, by *fleet.Operator) (string, error) {
	req, err := entry.ParseCreateOperator(e.Request)
	if err != nil {
		return "", err
	}
	return s.newOperator(req, 0, by, e.Kind(), &e.Authority)
}

// appointOperator is createOperator by the root key, which may grant everything.
func appointOperator(s *step, e *entry.AppointOperator, root *fleet.Operator) (string, error) {
	req, err := entry.ParseCreateOperator(e.Request)
	if err != nil {
		return "", err
	}
	return s.newOperator(req, 0, root, e.Kind(), &e.Authority)
}

// newOperator makes an operator. Nobody grants what he lacks: a key that may
// make operators must not be worth more than its owner.
func (s *step) newOperator(req *entry.CreateOperatorV1, until int64, by *fleet.Operator, kind entry.Kind, a *entry.Authority) (string, error) {
	name, key := fleet.OperatorName(req.Name), req.Key()
	if err := s.mayGrant(by, req.May, until); err != nil {
		return "", err
	}
	if o := s.Operator(name); o != nil {
		if s.Features() >= repeatable && slices.Equal(o.Keys, []fleet.PublicKey{key}) && sameWords(o.May, req.May) && o.Until == until {
			return req.Name, nil
		}
		return "", fleet.Errorf(fleet.Conflict, "operator %q already exists with a different key or permissions", name).
			WithHint("list operators with fleet operator ls; change the permissions with fleet operator put %s, or revoke them first with fleet operator rm %s", name, name)
	}
	all := s.Operators()
	if len(all) >= entry.MaxOperators {
		return "", fleet.Errorf(fleet.TooLarge, "the fleet has reached the limit of %d operators", entry.MaxOperators).
			WithHint("revoke one first with: fleet operator rm NAME")
	}
	for _, o := range all {
		if slices.Contains(o.Keys, key) {
			return "", fleet.Errorf(fleet.Conflict, "the key already belongs to operator %q", o.Name).
				WithHint("each operator needs their own key: generate a new one")
		}
	}
	for _, o := range s.FormerOperators() {
		if slices.Contains(o.Keys, key) {
			return "", fleet.Errorf(fleet.Conflict, "the key belonged to operator %q, who was revoked at %s", o.Name, formatTime(o.Ended)).
				WithHint("a revoked key cannot be reused: generate a new one")
		}
	}
	s.PutOperator(&fleet.Operator{Name: name, Keys: []fleet.PublicKey{key}, May: req.May, Created: s.stamp, Until: until})
	s.appoint(kind, a)
	return req.Name, nil
}

// mayGrant accepts rights that an operator has himself, for no longer than he has
// them.
func (s *step) mayGrant(by *fleet.Operator, may []string, until int64) error {
	if word, ok := lacks(by, may); ok {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "operator %q may not grant %q without having that permission", by.Name, word)
	}
	if by.Until != 0 && (until == 0 || until > by.Until) {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "operator %q may not grant permissions that outlast their own, which expire at %s",
			by.Name, formatTime(by.Until)).WithHint("use --until %s", formatTime(by.Until))
	}
	if until != 0 && until <= s.stamp {
		return fleet.Errorf(fleet.Invalid, "the expiry time %s is in the past", formatTime(until))
	}
	return nil
}

// putOperator changes what an operator may, or makes one whose rights end by
// themselves.
func putOperator(s *step, e *entry.PutOperator, by *fleet.Operator) (string, error) {
	req, err := entry.ParsePutOperator(e.Request)
	if err != nil {
		return "", err
	}
	until := req.Until * int64(time.Second)
	if req.PublicKey != "" {
		return s.newOperator(req.New(), until, by, e.Kind(), &e.Authority)
	}
	o := s.Operator(fleet.OperatorName(req.Name))
	if o == nil {
		return "", noOperator(s.View, fleet.OperatorName(req.Name))
	}
	if err := mayChange(by, o); err != nil {
		return "", err
	}
	if err := s.mayGrant(by, req.May, until); err != nil {
		return "", err
	}
	if sameWords(o.May, req.May) && o.Until == until {
		return req.Name, nil
	}
	next := *o
	next.May, next.Until = req.May, until
	next.Past = append(slices.Clip(o.Past), fleet.Grant{May: o.May, Until: o.Until, Changed: s.stamp})
	if !mayAll(&next) {
		if err := s.keepLast(o); err != nil {
			return "", err
		}
	}
	s.PutOperator(&next)
	s.appoint(e.Kind(), &e.Authority)
	return req.Name, nil
}

// answerOperator is the operator; only the name is known once his rights ended.
func answerOperator(s *step, name string) any {
	if o := s.Operator(fleet.OperatorName(name)); o != nil {
		return o
	}
	return &fleet.Operator{Name: fleet.OperatorName(name)}
}

// mayChange accepts an operator who has no less than the one whose rights he
// changes or ends: else the least of those who may would be above all others.
func mayChange(by, o *fleet.Operator) error {
	if word, ok := lacks(by, o.May); ok && o.Name != by.Name {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"operator %q may not change or revoke %q, who has a permission that they lack (%q)", by.Name, o.Name, word)
	}
	return nil
}

// mayAll reports whether an operator may do everything, for good.
func mayAll(o *fleet.Operator) bool {
	return slices.Contains(o.May, entry.AllOperations) && o.Until == 0
}

// keepLast refuses to take the rights of the last who may everything.
func (s *step) keepLast(o *fleet.Operator) error {
	if mayAll(o) && !slices.ContainsFunc(s.Operators(), func(other *fleet.Operator) bool { return other.Name != o.Name && mayAll(other) }) {
		return fleet.Errorf(fleet.Conflict, "%q is the last operator with all permissions", o.Name).
			WithHint("add another first: fleet operator add NAME --admin --key PUBLICKEY")
	}
	return nil
}

// deleteOperator ends an operator's rights.
func deleteOperator(s *step, e *entry.DeleteOperator, by *fleet.Operator) (string, error) {
	req, err := entry.ParseDeleteOperator(e.Request)
	if err != nil {
		return "", err
	}
	o := s.Operator(fleet.OperatorName(req.Name))
	if o == nil {
		if s.Features() >= repeatable && slices.ContainsFunc(s.FormerOperators(), func(f *state.FormerOperator) bool { return string(f.Name) == req.Name }) {
			return req.Name, nil
		}
		return "", noOperator(s.View, fleet.OperatorName(req.Name))
	}
	if err := mayChange(by, o); err != nil {
		return "", err
	}
	if err := s.keepLast(o); err != nil {
		return "", err
	}
	s.EndOperator(&state.FormerOperator{Operator: *o, Ended: s.stamp, Index: s.index})
	s.appoint(entry.KindDeleteOperator, &e.Authority)
	return req.Name, nil
}

func answerOperatorName(_ *step, name string) any { return fleet.OperatorName(name) }

func noOperator(v state.View, name fleet.OperatorName) error {
	former := v.FormerOperators()
	for _, o := range slices.Backward(former) {
		if o.Name == name {
			return fleet.Errorf(fleet.NotFound, "operator %q was revoked at %s", name, formatTime(o.Ended))
		}
	}
	return fleet.Errorf(fleet.NotFound, "operator %q not found", name).WithHint("list them with: fleet operator ls")
}

// sameWords reports whether two rows allow the same; in neither is a word twice.
func sameWords(a, b []string) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(word string) bool { return !slices.Contains(b, word) })
}

// lacks is a word of may that an operator's own row does not cover.
func lacks(o *fleet.Operator, may []string) (word string, any bool) {
	if slices.Contains(o.May, entry.AllOperations) {
		return "", false
	}
	for _, word := range may {
		// Who may take any account of a host may take each.
		if !slices.Contains(o.May, word) && !(entry.OfSession(word) && slices.Contains(o.May, entry.StartSession)) {
			return word, true
		}
	}
	return "", false
}

// appoint keeps what was signed about an operator.
func (s *step) appoint(kind entry.Kind, a *entry.Authority) {
	s.PutAppointment(&state.Appointment{Index: s.index, Kind: kind, Stamp: s.stamp, Request: a.Request, Proof: a.Proof})
}

// loadAppointment makes a change of who may sign again, with the code that made
// it the first time and in the same order: each is judged by who the operators
// were just before it.
func (r *restorer) loadAppointment(row *state.Appointment) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if err := entry.CheckStamp(row.Stamp); err != nil {
		return err
	}
	if all := r.step.Appointments(); len(all) > 0 {
		if last := all[len(all)-1]; row.Index <= last.Index || row.Stamp < last.Stamp {
			return fmt.Errorf("it stands after entry %d, which came later", last.Index)
		}
	}
	if row.Stamp > r.step.LastStamp() {
		return fmt.Errorf("it was applied after the state's last entry")
	}
	a := entry.Authority{Stamp: row.Stamp, Request: row.Request, Proof: row.Proof}
	var body authority
	switch row.Kind {
	case entry.KindCreateOperator:
		body = &entry.CreateOperator{Authority: a}
	case entry.KindDeleteOperator:
		body = &entry.DeleteOperator{Authority: a}
	case entry.KindAppointOperator:
		body = &entry.AppointOperator{Authority: a}
	case entry.KindPutOperator:
		body = &entry.PutOperator{Authority: a}
	default:
		return fmt.Errorf("%s makes no operator", row.Kind)
	}
	if err := body.Check(); err != nil {
		return err
	}
	p, by, err := Authorize(r.step.View, row.Kind.Operation(), row.Stamp, row.Request, row.Proof)
	if err != nil {
		return err
	}
	if err := r.once(proofID{p.Key, p.Nonce}, objectID{row.Kind, fmt.Sprint("entry ", row.Index)}); err != nil {
		return err
	}
	s := &step{Txn: r.step.Txn, fleet: r.step.fleet, index: row.Index, stamp: row.Stamp}
	switch body := body.(type) {
	case *entry.CreateOperator:
		_, err = createOperator(s, body, by)
	case *entry.DeleteOperator:
		_, err = deleteOperator(s, body, by)
	case *entry.AppointOperator:
		_, err = appointOperator(s, body, by)
	case *entry.PutOperator:
		_, err = putOperator(s, body, by)
	}
	return err
}

// checkAppointments holds that nothing was taken back that this replica knows,
// and that nothing was added to a time of which it knows all: a request that an
// operator signed and that was never decided would else count after its end.
func (r *restorer) checkAppointments() error {
	now := r.step.Appointments()
	for i, known := range r.old.Appointments() {
		if i >= len(now) || same("appointment", fmt.Sprint(known.Index), now[i], known) != nil {
			return fmt.Errorf("it knows nothing of entry %d, which made or ended an operator", known.Index)
		}
	}
	for _, row := range now[len(r.old.Appointments()):] {
		if row.Stamp < r.old.LastStamp() { // as for other requests, see loadRequest
			return fmt.Errorf("%s in entry %d is of %s, and this replica has not seen it", row.Kind, row.Index, formatTime(row.Stamp))
		}
	}
	return nil
}

// operatorAt finds an operator by name as he was at a time, with a key: rows
// that were signed long ago stand when who signed them has gone.
func (r *restorer) operatorAt(stamp int64) func(name fleet.OperatorName, key fleet.KeyID) (*fleet.Operator, error) {
	return func(name fleet.OperatorName, key fleet.KeyID) (*fleet.Operator, error) {
		for _, f := range r.step.FormerOperators() {
			if f.Name == name && f.Created <= stamp && stamp <= f.Ended && holds(&f.Operator, key) {
				return asOf(&f.Operator, stamp), nil
			}
		}
		o, err := r.step.FindOperator(name)
		if err == nil && o.Created > stamp {
			err = fleet.Errorf(fleet.Unauthenticated, "operator %q had no rights yet at %s", name, formatTime(stamp))
		}
		if err == nil && !holds(o, key) { // another of that name
			err = fleet.Errorf(fleet.Unauthenticated, "key %s is not one of operator %q", key, name)
		}
		if err != nil {
			return nil, err
		}
		return asOf(o, stamp), nil
	}
}

// asOf is an operator with what he might at a time. Entries can share a stamp: at
// that of a change he has what he might before and after.
func asOf(o *fleet.Operator, stamp int64) *fleet.Operator {
	was := *o
	for _, g := range slices.Backward(o.Past) {
		switch {
		case g.Changed > stamp:
			was.May, was.Until = g.May, g.Until
		case g.Changed == stamp:
			was.May = slices.Concat(was.May, g.May)
			if was.Until != 0 && (g.Until == 0 || g.Until > was.Until) {
				was.Until = g.Until
			}
		}
	}
	return &was
}

func holds(o *fleet.Operator, key fleet.KeyID) bool {
	return slices.ContainsFunc(o.Keys, func(k fleet.PublicKey) bool { return k.ID() == key })
}
