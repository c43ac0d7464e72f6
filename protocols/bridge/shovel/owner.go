package shovel

import (
	"cmp"
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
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

// ownerAfter returns the owner of a shovel after the departure of a user.
func (s *Spec) ownerAfter(user *access.Departure) kernel.Owner {
	if s.mayBeKept() {
		return user.Transfer(s.Owner, s.Tenants()...)
	}
	return user.Stop(s.Owner)
}

// OrphanShovels is a users.Orphaner for shovels.
func OrphanShovels(tx *controller.Tx, user *access.Departure) {
	tx.State.Values(topology.ShovelPrefix, func(key string, value []byte) {
		spec, ok := decodeSpec(value)
		if !ok {
			return
		}
		owner := spec.ownerAfter(user)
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

// Stops lists the shovels that would stop if the users and permissions were changed to after. It complements
// topology.Service.Stops.
func (s *Service) Stops(after *access.Directory) (list []topology.Stop) {
	check := func(dir *access.Directory, spec *Spec) error {
		return cmp.Or(checkOwner(dir, spec), s.authorize(dir, spec))
	}

	now := s.cfg.View.Directory()
	for _, spec := range s.specs(s.cfg.View.State(), topology.ShovelPrefix) {
		next := *spec
		next.Owner = spec.ownerAfter(now.DepartureTo(after, spec.Owner))

		if err := check(after, &next); err != nil && spec.Result == nil && check(now, spec) == nil {
			list = append(list, topology.Stop{
				Tenant: spec.Tenant,
				Kind:   kindShovel,
				Name:   spec.Name,
				User:   spec.Owner.User(),
				Effect: "stops: " + err.Error(),
			})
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

// Preview returns what putting a shovel would leave behind at another broker, or "", and the CodeAccessRefused that
// would block the shovel under the permissions of after, or nil.
func (s *Service) Preview(after *access.Directory, next Spec) (warning string, refusal error) {
	if old, ok := s.Get(next.Tenant, next.Name); ok {
		next.restoreSecrets(old)
		next.inherit(old)
	}

	err := cmp.Or(checkOwner(after, &next), s.authorize(after, &next))
	for _, tenant := range next.Tenants() {
		if _, exists := s.cfg.View.Tenant(tenant); !exists && after.OwnerRights(next.Owner, tenant, "") == nil {
			err = kernel.NewError(kernel.CodeAccessRefused, "access to vhost '%s' refused for user '%s'", tenant, next.Owner.User())
		}
	}
	if kernel.CodeOf(err) != kernel.CodeAccessRefused {
		return next.Warning, nil
	}
	return next.Warning, err
}
