package main

import (
	"context"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each check enables authentication at its start and disables it at its end.
var authChecks = []check{
	{"auth: roles restrict access", func(ctx context.Context, c *clientv3.Client) {
		root, reader := enableAuth(ctx, c)
		defer root.Close()
		defer reader.Close()
		defer disableAuth(ctx, root)
		_, err := c.Get(ctx, "auth/a")
		wantErr(err, rpctypes.ErrUserEmpty)
		must(root.Put(ctx, "auth/a", "1"))
		must(root.Put(ctx, "other", "1"))
		equal("count", must(reader.Get(ctx, "auth/", clientv3.WithPrefix())).Count, 1)
		_, err = reader.Get(ctx, "other")
		wantErr(err, rpctypes.ErrPermissionDenied)
		_, err = reader.Get(ctx, "auth/a", clientv3.WithFromKey())
		wantErr(err, rpctypes.ErrPermissionDenied)
		_, err = reader.Put(ctx, "auth/a", "2")
		wantErr(err, rpctypes.ErrPermissionDenied)
		_, err = reader.UserList(ctx)
		wantErr(err, rpctypes.ErrPermissionDenied)
		equal("own roles", must(reader.UserGet(ctx, "reader")).Roles[0], "reader")
		_, err = login(c, "reader", "wrong")
		wantErr(err, rpctypes.ErrAuthFailed)
		_, err = login(c, "nobody", "reader")
		wantErr(err, rpctypes.ErrAuthFailed)
	}},
	{"auth: watches are authorized at creation", func(ctx context.Context, c *clientv3.Client) {
		root, reader := enableAuth(ctx, c)
		defer root.Close()
		defer reader.Close()
		defer disableAuth(ctx, root)
		seen := reader.Watch(ctx, "auth/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		equal("created", (<-seen).Created, true)
		must(root.Put(ctx, "auth/a", "1"))
		equal("an event", len((<-seen).Events), 1)
		denied := <-reader.Watch(ctx, "other")
		equal("denied", strings.Contains(denied.Err().Error(), "etcdserver: permission denied"), true)
	}},
	// With JWTs, each of these changes invalidates all tokens, and the client must authenticate again.
	{"auth: clients survive auth changes", func(ctx context.Context, c *clientv3.Client) {
		root, reader := enableAuth(ctx, c)
		defer root.Close()
		defer reader.Close()
		defer disableAuth(ctx, root)
		must(root.Put(ctx, "auth/a", "1"))
		for _, role := range []string{"first", "second", "third"} {
			must(root.RoleAdd(ctx, role))
			equal("count", must(reader.Get(ctx, "auth/a")).Count, 1)
			must(root.RoleDelete(ctx, role))
			must(root.Put(ctx, "auth/a", role))
		}
		must(root.RoleRevokePermission(ctx, "reader", "auth/", "auth0"))
		_, err := reader.Get(ctx, "auth/a")
		wantErr(err, rpctypes.ErrPermissionDenied)
	}},
}

// enableAuth creates two users whose passwords equal their names, and returns a client for each.
func enableAuth(ctx context.Context, c *clientv3.Client) (root, reader *clientv3.Client) {
	for _, name := range []string{"root", "reader"} {
		must(c.UserAdd(ctx, name, name))
		must(c.RoleAdd(ctx, name))
		must(c.UserGrantRole(ctx, name, name))
	}
	read := clientv3.PermissionType(clientv3.PermRead)
	must(c.RoleGrantPermission(ctx, "reader", "auth/", "auth0", read))
	must(c.AuthEnable(ctx))
	return must(login(c, "root", "root")), must(login(c, "reader", "reader"))
}

func disableAuth(ctx context.Context, root *clientv3.Client) {
	must(root.AuthDisable(ctx))
	for _, name := range []string{"root", "reader"} {
		must(root.UserDelete(ctx, name))
		must(root.RoleDelete(ctx, name))
	}
}

// login creates another client for the same endpoints.
func login(c *clientv3.Client, name, password string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints:   c.Endpoints(),
		DialTimeout: 10 * time.Second,
		Username:    name,
		Password:    password,
		Logger:      c.GetLogger(),
	})
}
