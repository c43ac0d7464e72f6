package shovel

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// MigrationName is the name of the shovel that copies all topics which a tenant migrates from Kafka.
const MigrationName = "migrate-kafka"

// Migration holds the settings that only the shovel MigrationName has.
type Migration struct {
	Cluster string `json:"cluster"` // the ID of the Kafka cluster
	// ACLs holds the sorted hashes of the ACLs that the migration has imported.
	ACLs []uint64 `json:"acls,omitempty"`
}

// Migrator opens the source and the target of the shovel MigrationName. The messages of that shovel have no View. A
// Migrator must be safe for concurrent use.
type Migrator interface {
	// OpenSource connects to Kafka. c has the permissions of the shovel's user.
	OpenSource(ctx context.Context, spec *Spec, c *topology.Client) (Source, error)
	OpenTarget(c *topology.Client) Target
}

// Faulty is a Source that goes on while parts of it fail.
type Faulty interface {
	Source
	// Fault returns why a part makes no progress, or nil. It is safe for concurrent use.
	Fault() error
}

// SetMigrator sets the Migrator. It must be called before the host leads a group.
func (s *Service) SetMigrator(m Migrator) { s.migrator = m }

// NewMigration returns the definition of a tenant's migration from the Kafka cluster at a URI. Errors:
// CodeInvalid, which does not quote the URI.
func NewMigration(tenant, user, uri string) (*Spec, error) {
	spec := &Spec{
		Tenant:    tenant,
		Name:      MigrationName,
		Owner:     kernel.NewOwner(user),
		Migration: &Migration{},
		Source:    Endpoint{Protocol: Kafka, URIs: []string{uri}},
		Target:    Endpoint{Protocol: Kafka, Tenant: tenant},
	}
	if err := spec.Source.check("source"); err != nil {
		return nil, kernel.NewError(kernel.CodeInvalid, "%v", err)
	}
	return spec, nil
}

// Client returns a client with the current permissions of a migration's user in the migration's tenant.
// Denials on topics do not apply to it: only administrators start migrations, and those import denials.
func (s *Service) Client(spec *Spec) (*topology.Client, error) {
	c, err := s.client(spec, spec.Tenant)
	if err != nil {
		return nil, err
	}
	c.IgnoreTopicDenials()
	return c, nil
}

// PutMigration creates, replaces or starts the shovel of a migration. Errors: those of Put, and
// CodePrecondition if another shovel has its name.
func (s *Service) PutMigration(ctx context.Context, spec *Spec) error {
	if err := users.CheckRunsAs(kindShovel, spec.Owner.User()); err != nil {
		return err
	}

	_, _, err := s.change(ctx, spec.Tenant, spec.Name, spec.Tenant, func(_ *controller.Tx, _ topology.Collect, old *Spec) (*Spec, error) {
		next := *spec
		switch {
		case old == nil:
			next.ID, next.Created = newID(), kernel.Now()
		case old.Migration == nil:
			return nil, kernel.Errorf(kernel.CodePrecondition, kindShovel, old.Name, "a migration needs the name of this shovel")
		default:
			next.ID, next.Created = old.ID, old.Created
		}
		return &next, nil
	})
	return err
}

// EndMigration deletes the shovel of a tenant's migration, unless a topic is still being migrated.
func (s *Service) EndMigration(ctx context.Context, tenant string) error {
	_, _, err := s.change(ctx, tenant, MigrationName, tenant, func(tx *controller.Tx, _ topology.Collect, old *Spec) (*Spec, error) {
		if old == nil || old.Migration == nil || isMigrating(tx.State, tenant) {
			return old, nil
		}
		return nil, nil
	})
	return err
}

// isMigrating reports whether a topic of a tenant is being migrated.
func isMigrating(state *catalog.State, tenant string) (found bool) {
	state.TopicsOf(tenant, func(t *kernel.Topic) { found = found || t.Migrating() })
	return found
}

// checkNoMigration refuses to replace or delete the shovel of a migration, whose topics would stay read-only.
// old may be nil.
func checkNoMigration(old *Spec) error {
	if old == nil || old.Migration == nil {
		return nil
	}
	return kernel.Errorf(kernel.CodePrecondition, kindShovel, old.Name,
		"it belongs to a migration, which `trivium migrate kafka` ends with --finish or --abort")
}

// migrationTask is the Task of a migration.
type migrationTask struct{ *shovelTask }

// OpenSource implements Task.
func (t migrationTask) OpenSource(ctx context.Context) (Source, error) {
	c, err := t.s.Client(t.spec)
	if err != nil {
		return nil, err
	}
	return t.s.migrator.OpenSource(ctx, t.spec, c)
}

// OpenTarget implements Task.
func (t migrationTask) OpenTarget(context.Context) (Target, error) {
	c, err := t.s.Client(t.spec)
	if err != nil {
		return nil, err
	}
	return t.s.migrator.OpenTarget(c), nil
}

// Prepare implements Task. A migration changes no record.
func (migrationTask) Prepare(*Message) {}
