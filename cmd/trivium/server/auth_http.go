package server

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel/control/users/httpauth"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/storage/background"
)

// appendHTTPBackend appends the HTTP backend to a chain of authenticators, if the backend is configured. The backend
// handles every password that reaches it, so it must be last.
func (p *process) appendHTTPBackend(chain []auth.Link) ([]auth.Link, error) {
	settings := &p.config.AuthHTTP
	if settings.UserPath == "" {
		return chain, nil
	}

	cfg, err := settings.Load()
	if err != nil {
		return nil, fmt.Errorf("auth_http.ca_file: %w", err)
	}

	cfg.Log = p.log
	// The backend must outlive p.ctx. Clients keep working while the node drains, and would otherwise be refused.
	ctx := context.WithoutCancel(p.ctx)
	cfg.Tasks = p.tasks.Reporter(ctx, background.Object{Type: "authenticator", Name: settings.Name})

	link := auth.Link{Name: settings.Name}
	if settings.IsEMQX() {
		format := settings.EMQX()
		link.Allow = auth.Allowed{Tenants: []string{format.Tenant}, Roles: format.Roles}
		link.WholeNames = true
		link.Authenticator, err = httpauth.NewEMQX(ctx, cfg, format)
	} else {
		link.Allow = auth.Allowed{Tenants: settings.Tenants, Tags: settings.Tags}
		link.Authenticator, err = httpauth.NewRabbitMQ(ctx, cfg)
	}
	if err != nil {
		return nil, fmt.Errorf("auth_http: %w", err)
	}
	return append(chain, link), nil
}
