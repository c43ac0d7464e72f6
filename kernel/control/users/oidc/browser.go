package oidc

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"golang.org/x/oauth2"
)

// Client is the broker's registration at a provider, for browser logins.
type Client struct {
	ID string
	// Secret is empty for a public client.
	Secret string
	// Label names the provider to people.
	Label  string
	Scopes []string
	// Parameters are added to the authorization request.
	Parameters map[string]string
}

// Flow is one browser login by the authorization code flow with PKCE (RFC 7636). The browser keeps
// it between the two steps. State, nonce and code verifier are derived from it, so they are bound to that
// browser, and any node can finish the login.
type Flow struct {
	// Secret is random. It is never sent to the provider.
	Secret string
	// RedirectURI is where the provider sends the browser back to. The provider checks it.
	RedirectURI string
}

// Callback holds the parameters of a successful authorization response.
type Callback struct{ Code, State, Issuer string }

// Label returns the name of the provider for a login button, or "" if it has no browser login.
func (i *Issuer) Label() string {
	if i.cfg.Client.ID == "" {
		return ""
	}
	return i.cfg.Client.Label
}

func (i *Issuer) derive(f Flow, purpose string) string {
	mac := hmac.New(sha256.New, []byte(f.Secret))
	mac.Write([]byte(purpose + "\x00" + i.cfg.URL + "\x00" + f.RedirectURI))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

func (i *Issuer) oauthConfig(ctx context.Context, f Flow) (*oauth2.Config, error) {
	if i.provider.current().AuthorizationEndpoint == "" {
		if err := i.provider.awaitFetch(ctx); err != nil {
			return nil, err
		}
	}

	m := i.provider.current().metadata
	if err := CheckURL(m.AuthorizationEndpoint); err != nil {
		return nil, refusal("the provider's authorization endpoint is not valid: %v", err)
	}

	client := i.cfg.Client
	endpoint := oauth2.Endpoint{AuthURL: m.AuthorizationEndpoint, TokenURL: m.TokenEndpoint, AuthStyle: oauth2.AuthStyleInParams}
	if client.Secret != "" && (len(m.ClientAuthMethods) == 0 || slices.Contains(m.ClientAuthMethods, "client_secret_basic")) {
		endpoint.AuthStyle = oauth2.AuthStyleInHeader
	}

	scopes := client.Scopes
	if !slices.Contains(scopes, "openid") {
		scopes = append([]string{"openid"}, scopes...)
	}
	return &oauth2.Config{
		ClientID:     client.ID,
		ClientSecret: client.Secret,
		Endpoint:     endpoint,
		RedirectURL:  f.RedirectURI,
		Scopes:       scopes,
	}, nil
}

// AuthorizationURL returns the provider's page that starts a login. Errors: CodeUnavailable,
// CodeAccessRefused.
func (i *Issuer) AuthorizationURL(ctx context.Context, f Flow) (string, error) {
	config, err := i.oauthConfig(ctx, f)
	if err != nil {
		return "", err
	}
	var options []oauth2.AuthCodeOption
	for name, value := range i.cfg.Client.Parameters {
		options = append(options, oauth2.SetAuthURLParam(name, value))
	}
	options = append(options, oauth2.S256ChallengeOption(i.derive(f, "verifier")),
		oauth2.SetAuthURLParam("nonce", i.derive(f, "nonce")))
	return config.AuthCodeURL(i.derive(f, "state"), options...), nil
}

// Exchange redeems an authorization code and checks the ID token (OpenID Connect Core 1.0 section 3.1.3.7).
// It returns the token to log in with, which the caller must still authenticate: the access token if that is a
// JWT for the broker's audience, and otherwise the ID token. Errors: CodeUnavailable, CodeAccessRefused.
func (i *Issuer) Exchange(ctx context.Context, f Flow, answer Callback) (string, error) {
	if f.Secret == "" || !hmac.Equal([]byte(answer.State), []byte(i.derive(f, "state"))) {
		return "", refusal("the login was not started in this browser")
	}

	config, err := i.oauthConfig(ctx, f)
	if err != nil {
		return "", err
	}
	if answer.Issuer != i.cfg.URL && (answer.Issuer != "" || i.provider.current().SendsIssuer) {
		return "", refusal("the authorization code is from another provider")
	}

	tokens, err := config.Exchange(context.WithValue(ctx, oauth2.HTTPClient, i.provider.client), answer.Code,
		oauth2.VerifierOption(i.derive(f, "verifier")))
	if refused, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		if refused.Response.StatusCode < http.StatusInternalServerError {
			return "", refusal("the provider refused the authorization code: %.64s", refused.ErrorCode)
		}
		return "", i.provider.unavailable() // the error would quote the response
	} else if err != nil {
		return "", fmt.Errorf("%w: %w", i.provider.unavailable(), err)
	}

	idToken, _ := tokens.Extra("id_token").(string)
	if err := i.checkIDToken(ctx, idToken, f); err != nil {
		return "", err
	}
	if access, ok := i.peek(tokens.AccessToken); ok && slices.Contains(access.Audience, i.cfg.Audience) {
		return tokens.AccessToken, nil
	}
	return idToken, nil
}

func (i *Issuer) checkIDToken(ctx context.Context, token string, f Flow) error {
	c, err := i.verify(ctx, token, i.cfg.Client.ID)
	if err != nil {
		return err
	}
	if party := c.text("azp"); party != "" && party != i.cfg.Client.ID {
		return refusal("the ID token is for another client")
	}
	if c.text("nonce") != i.derive(f, "nonce") {
		return refusal("the ID token is from another login")
	}
	return nil
}
