// Package topicroute runs topic routes. A route publishes the records of a topic to MQTT or to an exchange, and a
// template derives the topic name or routing key from each record.
//
// A route is a share group of its topic, which package topology declares. Its only consumer in each
// data group is a [shovel.Runner] at that group's leader.
package topicroute

import (
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Config holds the dependencies of a Service.
type Config struct {
	View     *metacache.View
	Host     *leader.Host
	Topology *topology.Service
	Publish  *publish.Service
	Discards *kernel.Discards
	Logger   zerolog.Logger
}

// Service runs the routes of the data groups that this node leads. It is safe for concurrent use.
type Service struct {
	cfg     Config
	unwatch func()
	workers *leader.Supervisor[routeKey]
}

type routeKey struct {
	tenant, name string
	location     kernel.Location
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	s.workers = leader.NewSupervisor(cfg.Host, s.plan)
	s.unwatch = cfg.View.Watch(s.watch)
	return s
}

// Close stops the routes. Call it before the data groups stop, so that the routes can finish their
// batches and a restart does not repeat them.
func (s *Service) Close() {
	s.unwatch()
	s.workers.Close()
}

func (s *Service) watch(_, _ *catalog.State, changes []catalog.Op) {
	if changes == nil {
		s.workers.Wake()
	}
	for _, op := range changes {
		switch op.(type) {
		case catalog.PutShareGroup, catalog.DropShareGroup, catalog.PutTopic:
			s.workers.Wake()
		}
	}
}

// plan asks for a worker for each route in each data group of its topic.
func (s *Service) plan(add func(leader.Job[routeKey])) {
	for _, t := range s.cfg.View.Tenants() {
		t.Routes().Each(func(g *catalog.ShareGroup) {
			topic, ok := t.Table().TopicByID(g.Topic)
			if !ok {
				return
			}
			for _, loc := range topic.Locations() {
				add(leader.Job[routeKey]{
					Key:     routeKey{t.Name(), g.Route.Name, loc},
					At:      loc,
					Version: g.Created,
					New:     func(l *leader.Leader) leader.Worker { return newRouteTask(s, t, l, g) },
				})
			}
		})
	}
}

// Progress returns the progress of a route in one data group. It is zero unless this node runs it there.
func (s *Service) Progress(tenant, name string, loc kernel.Location) status.RouteProgress {
	if task, ok := s.workers.Worker(routeKey{tenant, name, loc}).(*routeTask); ok {
		return task.progress()
	}
	return status.RouteProgress{}
}
