# `cargo xtask dist` defines the macros praetor_* and fills the build root. The scripts use no macros of a distribution.
Name: praetor
Version: %{praetor_version}
Release: 1
Summary: Service discovery and service mesh agent, compatible with Consul
License: MIT OR Apache-2.0
AutoReqProv: no
Requires: glibc >= %{praetor_glibc}
Requires(pre): /usr/sbin/useradd, /usr/sbin/groupadd

%description
One program for the servers, client agents and proxies of a datacenter.
It is not started before it is configured. Unless Consul is installed, the
command consul is this program.

%pre
getent group praetor >/dev/null || groupadd --system praetor
getent passwd praetor >/dev/null ||
  useradd --system --gid praetor --home-dir /var/lib/praetor --no-create-home --shell /sbin/nologin praetor

%post
[ -e /usr/bin/consul ] || [ -L /usr/bin/consul ] || ln -s praetor /usr/bin/consul
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
  # The unit has no start timeout, so the wait is bounded here.
  [ "$1" -eq 1 ] || timeout 90 systemctl try-restart praetor.service praetor-snapshot.service praetor-bridge.service || true
fi

%preun
if [ "$1" -eq 0 ]; then
  [ ! -d /run/systemd/system ] || systemctl disable --now praetor-bridge.service praetor-snapshot.service praetor.service || true
  [ "$(readlink /usr/bin/consul)" != praetor ] || rm /usr/bin/consul
fi

%files
%defattr(-, root, root, -)
%attr(0750, root, praetor) %dir /etc/praetor.d
%attr(0640, root, praetor) %config(noreplace) /etc/praetor.d/praetor.hcl
%attr(0750, praetor, praetor) %dir /var/lib/praetor
/usr/bin/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/doc/praetor
/usr/share/fish/vendor_completions.d/*
/usr/share/man/man1/*
/usr/share/praetor
/usr/share/zsh/site-functions/*
