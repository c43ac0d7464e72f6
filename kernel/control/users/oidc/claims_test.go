package oidc

import (
	"reflect"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestScopesBecomeRules(t *testing.T) {
	write := func(tenant, name, key string) kernel.Rule {
		return kernel.Rule{Tenant: tenant, Write: name, Topics: []kernel.TopicRule{{Exchange: "*", Write: key}}}
	}
	vars := ClaimMapping{Name: "sub"}.variables(&claims{all: map[string]any{"team": "a(b", "path": "a.#"}})
	for scope, want := range map[string]kernel.Rule{
		"write:*/*":                      {Tenant: "*", Write: ".*"},
		"write:%2F/a.b*":                 {Tenant: "/", Write: `^a\.b.*$`},
		"write:shop*/a%2Ab%2Fc+/*.eu":    write("shop*", `^a\*b/c\+$`, `^.*\.eu$`),
		"write:v/x-{vhost}/{sub}.{team}": write("v", "^x-{vhost}$", `^{username}\.a\(b$`),
		"write:v/%7Busername%7D":         {Tenant: "v", Write: `^\{username\}$`},
		"read:v/q/k":                     {Tenant: "v", Read: "^q$", Topics: []kernel.TopicRule{{Exchange: "*", Read: "^k$"}}},
		"configure:v/q":                  {Tenant: "v", Configure: "^q$"},
	} {
		if got, ok := parseScope(scope, vars); !ok || !reflect.DeepEqual(got, want) {
			t.Errorf("scope %s: got %+v, %t; want %+v", scope, got, ok, want)
		}
	}

	for _, scope := range []string{
		"", "write", "write:*", "write:/*", "write:a/b/c/d", "delete:*/*", "write:%2A/*",
		"write:v/%zz", "write:v/{missing}", "write:v/*/{path}",
	} {
		if got, ok := parseScope(scope, vars); ok {
			t.Errorf("scope %s: got %+v, want no rule", scope, got)
		}
	}
}

func TestClaimsAreFoundByPath(t *testing.T) {
	c, err := parseClaims([]byte(`{
		"sub": "1", "email": "a@example.com", "org": {"id": "shop"},
		"realm_access": {"roles": ["a", 1]}, "https://example.com/roles": "b c", "resource_access": {"mq.eu": {"roles": ["d"]}},
		"scope": "openid mq.tag:one other.tag:no", "extra": ["mq.tag:two"], "by_audience": {"mq": "tag:three", "other": "tag:no"}
	}`))
	if err != nil {
		t.Fatal(err)
	}
	got, err := ClaimMapping{
		Name:   "email",
		Tenant: "org.id",
		Roles: []string{
			"realm_access.roles",
			"https://example.com/roles",
			"resource_access.mq.eu.roles",
			"missing",
		},
		Scopes:      []string{"scope", "extra", "by_audience"},
		ScopePrefix: "mq.",
	}.convert(c, "mq")
	if err != nil {
		t.Fatal(err)
	}

	if got.Name != "a@example.com" || got.Tenant != "shop" {
		t.Errorf("name and tenant: got %s and %s, want a@example.com and shop", got.Name, got.Tenant)
	}
	if want := []string{"a", "b", "c", "d"}; !slices.Equal(got.Roles, want) {
		t.Errorf("roles: got %v, want %v", got.Roles, want)
	}
	if want := []string{"one", "three", "two"}; !slices.Equal(got.Tags, want) {
		t.Errorf("tags: got %v, want %v", got.Tags, want)
	}
}

func TestClientIDInAScopeIsTheClaim(t *testing.T) {
	const scope = "read:v/{client_id}"
	mapping := ClaimMapping{Name: "sub"}
	if got, ok := parseScope(scope, mapping.variables(&claims{all: map[string]any{"client_id": "app"}})); !ok ||
		got.Read != "^app$" {
		t.Errorf("with the claim: got %+v, %t; want read on ^app$", got, ok)
	}
	if got, ok := parseScope(scope, mapping.variables(&claims{})); ok {
		t.Errorf("without the claim: got %+v, want no rule", got)
	}
}

func TestMQTTScopesBecomeRulesOrRefuseTheToken(t *testing.T) {
	mapping := ClaimMapping{Name: "sub", Scopes: []string{"scope"}}
	for scope, want := range map[string]string{
		"mqtt:deny:read:%2F/dev/{username}/{client_id}/#": "dev/{username}/{client_id}/#",
		"mqtt:deny:readwrite:%2F/{site}/a%20b/+":          "10.0.0.5/a b/+",
		"mqtt:deny:read:%2F/{path}":                       "",
		"mqtt:deny:read:%2F/{missing}":                    "",
		"mqtt:deny:read:%2F/a/#/b":                        "",
		"mqtt:refuse:read:%2F/a":                          "",
	} {
		out, err := mapping.convert(&claims{
			all: map[string]any{"sub": "anna", "scope": scope, "site": "10.0.0.5", "path": "a/#"},
		}, "")
		got := ""
		if err == nil && out.Rules[0].Tenant == "/" && out.Rules[0].MQTT[0].Deny {
			got = out.Rules[0].MQTT[0].Filter
		}

		if got != want || (err != nil) != (want == "") {
			t.Errorf("scope %s: got a denial of %q and error %v, want %q", scope, got, err, want)
		}
	}
}
