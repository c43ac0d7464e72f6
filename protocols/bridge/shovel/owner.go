package shovel

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// mayBeKept reports whether a shovel may keep running after its owner, an administrator, is deleted. A move may not.
// Neither may a shovel that connects to another broker, so that deleting the user stops the messages that leave the
// cluster.
func (s *Spec) mayBeKept() bool { return s.Parameters != nil && !s.Remote() }

// OutlivesUser reports whether a shovel would go on if its user were deleted now.
func (s *Spec) OutlivesUser(dir *access.Directory) bool {
	return (s.Parameters != nil && s.Owner == kernel.Unrestricted) || (s.mayBeKept() && dir.Outlives(s.Owner, s.Tenants()...))
}

// Tenants returns the tenants in which a shovel acts, possibly with duplicates.
func (s *Spec) Tenants() []string {
	tenants := []string{s.Tenant}
	for _, e := range []Endpoint{s.Source, s.Target} {
		if !e.Remote() {
			tenants = append(tenants, e.Tenant)
		}
	}
	return tenants
}

// OrphanShovels is a users.Orphaner for shovels.
func OrphanShovels(tx *controller.Tx, user *access.Departure) {
	tx.State.Values(topology.ShovelPrefix, func(key string, value []byte) {
		spec, ok := decodeSpec(value)
		if !ok {
			return
		}
		owner := user.Stop(spec.Owner)
		if spec.mayBeKept() {
			owner = user.Transfer(spec.Owner, spec.Tenants()...)
		}
		if owner == spec.Owner {
			return
		}

		spec.Owner = owner
		if encoded, err := json.Marshal(spec); err == nil { // it was decoded from JSON
			tx.Lock(topology.ShovelKey(spec.Tenant, ""))
			tx.Add(catalog.PutValue{Key: key, Value: encoded})
		}
	})
}

// OnCopy returns a service that examines the shovels in a copy of the catalog. It can neither change nor run one.
func (s *Service) OnCopy(view *metacache.View, objects *topology.Service) *Service {
	return &Service{cfg: Config{View: view, Topology: objects, ClusterID: s.cfg.ClusterID}}
}

// Stops lists the unfinished shovels whose owners lack a right. It complements topology.Service.Stops.
func (s *Service) Stops() (list []topology.Stop) {
	for _, spec := range s.specs(s.cfg.View.State(), topology.ShovelPrefix) {
		if err := cmp.Or(checkOwner(s.cfg.View.Directory(), spec), s.authorize(spec)); err != nil && spec.Result == nil {
			stop := topology.Stop{Tenant: spec.Tenant, Kind: kindShovel, Name: spec.Name, User: spec.Owner.User()}
			stop.Effect, stop.Reason = topology.StopsWholly, err.Error()
			list = append(list, stop)
		}
	}
	return list
}

// checkOwner returns CodeAccessRefused if a shovel has stopped with its user, who was deleted or
// disabled. A shovel between two other brokers needs no permission that would show this.
func checkOwner(dir *access.Directory, spec *Spec) error {
	user := spec.Owner.User()
	switch {
	case spec.Owner.Orphaned() && (spec.Remote() || !access.IsKept(spec.Owner)):
		return kernel.Errorf(kernel.CodeAccessRefused, kindShovel, spec.Name,
			"access to vhost '%s' refused for user '%s', who was deleted", spec.Tenant, user)
	case !spec.Remote() || spec.Owner == kernel.Unrestricted || dir.IsAdministrator(user):
		return nil
	}

	for _, tenant := range spec.Tenants() {
		if dir.Rights(user, tenant, "") != nil {
			return nil
		}
	}
	return kernel.Errorf(kernel.CodeAccessRefused, kindShovel, spec.Name, "access to vhost '%s' refused for user '%s'",
		spec.Tenant, user)
}

// Preview returns what putting a shovel would leave behind at another broker, or "", and the lack of a right or of a
// tenant that would block the shovel, or nil.
func (s *Service) Preview(next Spec) (warning string, refusal error) {
	if old, ok := s.Get(next.Tenant, next.Name); ok {
		next.restoreSecrets(old)
		next.inherit(old)
	}

	err := cmp.Or(checkOwner(s.cfg.View.Directory(), &next), s.authorize(&next))
	lacksTenant := slices.ContainsFunc(next.Tenants(), func(name string) bool { return !s.cfg.Topology.HasTenant(name) })
	if kernel.CodeOf(err) != kernel.CodeAccessRefused && !lacksTenant {
		return next.Warning, nil
	}
	return next.Warning, err
}
