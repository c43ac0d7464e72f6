package command

import (
	"context"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Client is the API client of one command.
type Client struct {
	apiclient.Client
	Preview *accessPreview // nil unless the command may take rights away
	Guard   *discardGuard  // nil unless the command discards
}

// NewClient resolves the flags, the profile and the environment, and returns a client of the node that they select.
func (a *App) NewClient(ctx context.Context) (*Client, error) {
	if err := a.resolveFlags(ctx); err != nil {
		return nil, err
	}
	c := &Client{Client: apiclient.Client{
		Ctx:      ctx,
		Base:     strings.TrimSuffix(a.url, "/"),
		User:     a.User,
		Password: a.Password,
		Token:    a.Token,
		Tenant:   a.Tenant,
		HasFlags: true,
		Warn:     PrintWarning,

		AddressAdvice: a.addressAdvice,
		LoginAdvice:   a.loginAdvice,
	}}
	transport, err := NewTransport(a.local, a.host, a.CaFile)
	if err != nil {
		return nil, err
	}
	c.HTTP = &http.Client{Transport: transport, Timeout: apiclient.RequestTimeout}
	return c, nil
}

// NewTransport returns a transport to host that trusts the certificates in CaFile. If CaFile is empty, the transport
// trusts the system's CAs and the local node's certificate.
func NewTransport(local LocalNode, host, caFile string) (_ *http.Transport, err error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = local.ClientTLS(host)
	if caFile != "" {
		transport.TLSClientConfig, err = apiclient.ClientTLS(caFile)
	}
	return transport, err
}

// Change sends a request whose response has no body. If c.preview is set, change first sends the request as a dry run
// to collect the objects that would stop working. With --dry-run, only that first request is sent.
func (c *Client) Change(call api.Call) error {
	if p := c.Preview; p != nil {
		var stops RawList
		if err := c.Do(call.DryRun(), &stops); err != nil {
			return err
		}

		p.stops = append(p.stops, stops...)
		if p.DryRun {
			return nil
		}
	}
	return c.Discard(call, nil)
}

// Discard is Do for a request that may discard messages.
func (c *Client) Discard(call api.Call, out any) error {
	if c.Guard == nil || !call.Discards {
		return c.Do(call, out)
	}

	resp, err := c.Guard.Send(c, call)
	if err != nil {
		return err
	}
	return apiclient.Decode(resp, out)
}
