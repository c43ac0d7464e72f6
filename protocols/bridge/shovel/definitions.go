package shovel

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// MaxShovels limits the shovels of a tenant, including its moves.
const MaxShovels = 10000

const (
	// maxUserMoves limits the unfinished moves (see Spec.IsMove) of a user in a tenant, because a user needs
	// the policymaker tag for other shovels, but not for a move.
	// keptMoves is how many finished moves a tenant lists.
	maxUserMoves = 16
	keptMoves    = 50

	changeTimeout = 30 * time.Second
)

// key returns the catalog key of the definition.
func (s *Spec) key() string { return topology.ShovelKey(s.Tenant, s.Name) }

func decodeSpec(value []byte) (*Spec, bool) {
	spec := &Spec{encoded: value}
	return spec, json.Unmarshal(value, spec) == nil
}

// SpecIn returns the shovel that a state of the catalog has under a name.
func SpecIn(state *catalog.State, tenant, name string) (*Spec, bool) {
	value, ok := state.Value(topology.ShovelKey(tenant, name))
	if !ok {
		return nil, false
	}
	return decodeSpec(value)
}

// specs returns the shovels whose keys have a prefix, by tenant and name. A definition has the same
// pointer for as long as it is unchanged.
func (s *Service) specs(state *catalog.State, prefix string) (list []*Spec) {
	state.Values(prefix, func(key string, value []byte) {
		if spec, ok := s.decodeOnce(key, value); ok {
			list = append(list, spec)
		}
	})
	return list
}

// decodeOnce returns the same pointer to all callers that pass the current value of a catalog key. A new
// pointer would restart the shovel's worker, so a value from an older catalog state is decoded but not cached.
func (s *Service) decodeOnce(key string, value []byte) (*Spec, bool) {
	s.decodeMu.Lock()
	defer s.decodeMu.Unlock()

	if v, ok := s.decoded.Load(key); ok && slices.Equal(v.(*Spec).encoded, value) {
		return v.(*Spec), true
	}

	spec, ok := decodeSpec(value)
	if ok && s.isCurrent(spec) {
		s.decoded.Store(key, spec)
	}
	return spec, ok
}

// isSuperseded reports whether the worker that runs spec is about to be stopped. spec must come from specs. Unlike
// isCurrent, isSuperseded also notices a restart of the shovel, which stores the same definition again.
func (s *Service) isSuperseded(spec *Spec) bool {
	latest, _ := s.decoded.Load(spec.key())
	return latest != any(spec)
}

// isCurrent reports whether a definition from the catalog is unchanged.
func (s *Service) isCurrent(spec *Spec) bool {
	value, _ := s.cfg.View.State().Value(spec.key())
	return slices.Equal(value, spec.encoded)
}

// List returns the shovels of a tenant by name.
func (s *Service) List(tenant string) []*Spec {
	return s.specs(s.cfg.View.State(), topology.ShovelKey(tenant, ""))
}

// Get returns a shovel.
func (s *Service) Get(tenant, name string) (*Spec, bool) {
	return SpecIn(s.cfg.View.State(), tenant, name)
}

// SourceQueue is a queue or share group of this cluster that a shovel reads.
type SourceQueue struct {
	Tenant, Name string
	Own          bool // the shovel declares the queue, and deletes the queue when the shovel ends
}

// SourceQueue returns the queue that a shovel reads, which need not exist. It is zero for a source at another broker.
func (s *Service) SourceQueue(spec *Spec) SourceQueue {
	if spec.Source.Remote() {
		return SourceQueue{}
	}
	name, own := sourceQueue(s.cfg.View.State(), spec)
	return SourceQueue{spec.Source.Tenant, name, own}
}

func noShovel(tenant, name string) error {
	return kernel.Errorf(kernel.CodeNotFound, kindShovel, name, "no shovel '%s' in vhost '%s'", name, tenant)
}

// change passes the definition of a shovel to edit, and commits the result. edit gets nil if the shovel does not
// exist, returns nil to delete the shovel, and returns old to change nothing. edit may be called several times.
// change returns the definitions before and after. In the same commit, edit may change a queue in queueTenant.
func (s *Service) change(
	ctx context.Context,
	tenant, name, queueTenant string,
	edit func(tx *controller.Tx, collect topology.Collect, old *Spec) (*Spec, error),
) (old, next *Spec, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	err = s.cfg.Topology.UpdateCollector(ctx, queueTenant, func(tx *controller.Tx, collect topology.Collect) (err error) {
		tx.RLock(tenant)
		tx.Lock(topology.ShovelKey(tenant, ""))
		if _, ok := tx.State.Tenant(tenant); !ok {
			return topology.NoTenant(tenant)
		}

		old, _ = SpecIn(tx.State, tenant, name)
		if next, err = edit(tx, collect, old); err != nil || next == old {
			return err
		}

		op := catalog.PutValue{Key: topology.ShovelKey(tenant, name)}
		if next != nil {
			if op.Value, err = json.Marshal(next); err != nil {
				return err
			}
			next.encoded = op.Value
		}
		tx.Add(op)
		return nil
	})
	if err != nil || next == old {
		return old, next, err
	}

	if wasRunning := old != nil && !old.Stopped && old.Result == nil; wasRunning && (next == nil || next.Stopped) {
		s.awaitStop(ctx, old)
	}
	if next != nil && next.Result == nil && !next.Source.Remote() && (!next.Stopped || s.lacksStart(next)) {
		// The queue must get messages as soon as the call returns. The worker repeats this, and reports a failure.
		_ = s.declareSource(ctx, next, old == nil || old.ID != next.ID)
	}
	if next != nil && next.Result == nil && !next.Stopped {
		_ = s.declareOtherwise(ctx, next) // the worker repeats this too
	}
	if old != nil && (next == nil || s.SourceQueue(old) != s.SourceQueue(next)) {
		s.deleteOwnQueue(ctx, old)
	}
	if old != nil && (next == nil || !sameDeadLetters(old, next)) {
		s.deleteDeadLetterQueue(ctx, old)
	}
	return old, next, nil
}

// Put creates or replaces a shovel. A replaced shovel keeps its backlog. It also keeps its progress, unless its
// source changes or it has finished. Where a new URI has Redacted as its password, the stored password is kept.
// A shovel that still lacks a password is stored as stopped. A move that was requested as such replaces nothing: if its name
// is taken, it counts as a repeat of the request, and Put changes nothing.
//
// The caller decides who may name spec.Owner and who may reach other brokers. If authorize is set, the owner
// must already have the permissions that the shovel needs. An import of definitions does not set authorize, so an
// imported shovel may start out blocked. An import must itself check the ClientIDs of its final state.
// Errors: those of Spec.Check, CheckIn and ClientIDs.Add, CodeAccessRefused, CodeNotFound, CodeLimit.
func (s *Service) Put(ctx context.Context, spec Spec, authorize bool) (created bool, err error) {
	if err := spec.Check(); err != nil {
		return false, err
	}
	if err := users.CheckRunsAs(kindShovel, spec.Owner.User()); err != nil && !spec.IsMove() {
		return false, err
	}

	encoded, err := json.Marshal(&spec)
	if err != nil || (len(encoded) > maxSpecBytes && spec.Replay == nil) { // the partition limit bounds a replay
		return false, kernel.Errorf(kernel.CodeInvalid, kindShovel, spec.Name,
			"the definition must be valid JSON of at most %s", humanize.IBytes(maxSpecBytes))
	}
	if s.cfg.Remote == nil {
		return false, kernel.Errorf(kernel.CodeNotImplemented, kindShovel, spec.Name, "this broker has no shovels")
	}

	if authorize {
		if err := s.checkRights(&spec); err != nil {
			return false, err
		}
	}

	queueTenant := spec.Tenant
	_, hasTenant := s.cfg.View.Tenant(spec.Source.Tenant)
	collects := hasTenant && spec.Source.CollectsHere()
	if collects {
		queueTenant = spec.Source.Tenant
	}

	edit := func(tx *controller.Tx, collect topology.Collect, old *Spec) (*Spec, error) {
		if old != nil && spec.IsMove() && spec.Parameters == nil {
			return old, nil
		}
		if err := cmp.Or(checkNoMigration(old), s.CheckIn(tx.State, &spec)); err != nil {
			return nil, err
		}

		replaced, _ := tx.State.Value(spec.key())
		growth := metacache.ShovelBytes(encoded) - metacache.ShovelBytes(replaced)
		if err := s.cfg.View.Accounts().Of(spec.Tenant).Admit(account.Catalog, growth); err != nil {
			return nil, err
		}

		next, err := s.successor(tx, spec, old, authorize)
		if err != nil || !collects {
			return next, err
		}

		// A shovel waits for what it lacks, and its status says why. But an edit must not end a feed for one that fails.
		err = s.feedQueue(tx.State, next, collect)
		changesSource := old != nil && old.Source.Identity() != next.Source.Identity()
		if authorize && changesSource && kernel.CodeOf(err) != kernel.CodeNotFound {
			return next, err
		}
		return next, nil
	}

	old, stored, err := s.change(ctx, spec.Tenant, spec.Name, queueTenant, edit)
	if err != nil {
		return false, err
	}
	if old != nil && stored != old && stored.Warning != "" {
		s.cfg.Logger.Warn().Str("vhost", spec.Tenant).Str("shovel", spec.Name).
			Msg("changed the source of a shovel; " + stored.Warning)
	}
	return old == nil, nil
}

// CheckPut returns why Put would refuse the definition of a move or the rights of its owner, or nil.
func (s *Service) CheckPut(spec *Spec) error {
	if err := cmp.Or(spec.Check(), checkVersion(s.cfg.View.State(), spec)); err != nil {
		return err
	}
	return s.checkRights(spec)
}

// checkRights checks the permissions that a shovel needs when it is set.
func (s *Service) checkRights(spec *Spec) error {
	if err := s.authorize(spec); err != nil {
		return err
	}
	old, _ := s.Get(spec.Tenant, spec.Name)
	return s.authorizePublish(spec, old)
}

// CheckIn returns the CodePrecondition with which Put would refuse a valid definition in a state of the catalog, or nil.
func (s *Service) CheckIn(state *catalog.State, spec *Spec) error {
	if err := cmp.Or(checkVersion(state, spec), checkCollector(state, spec)); err != nil {
		return err
	}
	return s.checkLoops(state, spec)
}

// checkVersion refuses the settings that a node of an older release would ignore.
func checkVersion(state *catalog.State, spec *Spec) error {
	switch {
	case spec.Otherwise != "":
		return topology.RequireVersion(state, version.V3, "an otherwise queue")
	case spec.StateTopic != "":
		return topology.RequireVersion(state, version.V3, "a state topic")
	case spec.Replay != nil && spec.Replay.SettledIn != nil:
		return topology.RequireVersion(state, version.V3, "a replay of only the settled messages")
	case spec.Filter != nil && spec.Filter.Where != "":
		return topology.RequireVersion(state, version.V3, "a condition with where")
	}
	return nil
}

// successor completes the definition that Put stores in place of old, which may be nil.
func (s *Service) successor(tx *controller.Tx, next Spec, old *Spec, authorize bool) (*Spec, error) {
	if authorize && next.Remote() {
		others := s.ClientIDsOf(tx.State, next.Tenant, func(name string) bool { return name == next.Name })
		if err := others.Add(&next); err != nil {
			return nil, err
		}
	}

	next.ID, next.Created = newID(), kernel.Now()
	if old == nil {
		next.Stopped = next.Stopped || next.LacksPassword()
		return &next, s.makeRoom(tx, &next)
	}

	next.restoreSecrets(old)
	next.inherit(old)

	// An import never starts a stopped shovel. In a restored cluster, the shovel would take messages that are
	// meant for the original cluster.
	staysStopped := !authorize && old.Stopped
	next.Stopped = next.Stopped || staysStopped || next.LacksPassword()

	isReimported := !authorize && sameJSON(next.Parameters, old.Parameters)
	if isReimported && s.cfg.View.Directory().StaysKept(old.Owner, next.Owner, next.Tenant) {
		next.Owner = old.Owner
	}
	return &next, nil
}

// newID returns a value for Spec.ID.
func newID() string { return strings.ToLower(rand.Text()[:14]) }

// sameJSON reports whether a and b encode the same value.
func sameJSON(a, b []byte) bool {
	var x, y any
	return json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && reflect.DeepEqual(x, y)
}

// makeRoom checks the limits for a new shovel, and deletes the oldest finished moves.
func (s *Service) makeRoom(tx *controller.Tx, spec *Spec) error {
	all := s.specs(tx.State, topology.ShovelKey(spec.Tenant, ""))
	var finished []*Spec
	moves := 0
	for _, other := range all {
		switch {
		case other.Parameters != nil:
		case other.Result != nil:
			finished = append(finished, other)
		case other.Owner.User() == spec.Owner.User():
			moves++
		}
	}

	switch {
	case len(all) >= MaxShovels:
		return kernel.Errorf(kernel.CodeLimit, kindShovel, spec.Name, "too many shovels in the tenant (limit %d)", MaxShovels)
	case spec.Parameters == nil && moves >= maxUserMoves:
		return kernel.NewError(kernel.CodeLimit, "too many unfinished moves of user '%s' in the tenant (limit %d)",
			spec.Owner.User(), maxUserMoves)
	}

	slices.SortFunc(finished, func(a, b *Spec) int { return a.Created.Compare(b.Created) })
	for _, old := range finished[:max(len(finished)-keptMoves, 0)] {
		tx.Add(catalog.PutValue{Key: topology.ShovelKey(old.Tenant, old.Name)})
	}
	return nil
}

// Delete stops a shovel and deletes it. Messages that it has not moved stay at the source, unless that is a
// queue which the shovel made for itself. Its dead-letter queue stays unless it is empty. Errors: CodeNotFound,
// and CodePrecondition for the shovel of a migration that still has a topic.
func (s *Service) Delete(ctx context.Context, tenant, name string) error {
	old, _, err := s.change(ctx, tenant, name, tenant, func(tx *controller.Tx, _ topology.Collect, old *Spec) (*Spec, error) {
		if old == nil {
			return nil, noShovel(tenant, name)
		}
		if old.Migration != nil && !isMigrating(tx.State, tenant) {
			return nil, nil
		}
		return nil, checkNoMigration(old)
	})

	if err == nil && old.Source.CollectsRemotely() && (old.Stopped || old.Result != nil) {
		s.logLeftSubscription(old, errStoppedSubscriber)
	}
	return err
}

// SetStopped stops or starts a shovel, which keeps its progress. A stop waits for the shovel's last batch.
// Errors: CodeNotFound, and CodePrecondition if it has finished or lacks a password.
func (s *Service) SetStopped(ctx context.Context, tenant, name string, stopped bool) error {
	_, _, err := s.change(ctx, tenant, name, tenant, func(_ *controller.Tx, _ topology.Collect, old *Spec) (*Spec, error) {
		switch {
		case old == nil:
			return nil, noShovel(tenant, name)
		case old.Result != nil:
			return nil, kernel.Errorf(kernel.CodePrecondition, kindShovel, name, "shovel '%s' has finished", name)
		case !stopped && old.LacksPassword():
			return nil, kernel.Errorf(kernel.CodePrecondition, kindShovel, name, "shovel '%s' %s", name, reasonNoPassword)
		case old.Stopped == stopped:
			// Storing the definition again would restart the shovel, and a remote source would count its messages as failed.
			return old, nil
		}
		next := *old
		next.Stopped = stopped
		return &next, nil
	})
	return err
}

const reasonNoPassword = "has a URI whose password is " + Redacted +
	", or another such secret; set it again with the password or secret"

// finish records the result of a shovel, or deletes the shovel if it has DeleteWhenDone. finish does nothing if the
// shovel has been replaced. Despite DeleteWhenDone, a shovel stays if its target has refused or dropped messages, or if a
// redrive of what it has set aside needs the definition to find the target (isOrigin).
func (s *Service) finish(ctx context.Context, spec *Spec, result Status) error {
	isOrigin := (result.DeadLettered > 0 && !returnsToSource(s.cfg.View.State(), spec)) || (result.Filtered > 0 && spec.Otherwise != "")
	_, kept, err := s.change(
		ctx,
		spec.Tenant,
		spec.Name,
		spec.Tenant,
		func(_ *controller.Tx, _ topology.Collect, old *Spec) (*Spec, error) {
			switch {
			case old == nil || old.ID != spec.ID:
				return old, nil
			case old.DeleteWhenDone && result.Refused == 0 && result.TargetDropped == 0 && !isOrigin:
				return nil, nil
			}
			next := *old
			next.Result = &result
			return &next, nil
		},
	)

	if err == nil && isOrigin && spec.DeleteWhenDone && kept != nil && kept.Result != nil {
		s.deleteOwnQueue(ctx, spec) // the queue would otherwise collect messages for ever
	}
	return err
}
