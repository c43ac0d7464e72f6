package shovel

import "github.com/trivium-mq/trivium/kernel"

// OutlivesUser reports whether a shovel that parameters define goes on when its user is deleted.
func (s *Spec) OutlivesUser() bool { return s.Parameters != nil && (s.User == "" || s.Subject != "") }

// Tenants returns the tenants in which a shovel acts, possibly with duplicates.
func (s *Spec) Tenants() []string {
	tenants := []string{s.Tenant}
	for _, e := range append([]Endpoint{s.Source, s.Target}, s.Former...) {
		if !e.Remote() {
			tenants = append(tenants, e.Tenant)
		}
	}
	return tenants
}

// keepPermissions sets the Subject of a shovel that an administrator defines within this cluster. One that
// connects to another broker follows its user, so that deleting the user stops what leaves the cluster.
// So does one that starts out blocked, so that a later grant starts it.
func (s *Service) keepPermissions(spec *Spec) {
	if spec.Parameters != nil && !spec.Remote() && spec.Subject == "" && s.authorize(spec) == nil {
		spec.Subject = s.cfg.View.Directory().KeptSubject(spec.User, spec.Tenants()...)
	}
}

// checkOwner returns CodeAccessRefused if a shovel connects to another broker, and its user was deleted
// or disabled. A shovel between two other brokers needs no permission that would show this.
func (s *Service) checkOwner(spec *Spec) error {
	if !spec.Remote() || spec.User == "" {
		return nil
	}

	dir := s.cfg.View.Directory()
	if dir.IsAdministrator(spec.User) {
		return nil
	}
	for _, tenant := range spec.Tenants() {
		if dir.Rights(spec.User, tenant, "") != nil {
			return nil
		}
	}
	return kernel.Errorf(kernel.CodeAccessRefused, kindShovel, spec.Name, "access to vhost '%s' refused for user '%s'", spec.Tenant, spec.User)
}
