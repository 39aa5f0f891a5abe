# The README's commands as they stand.

boot h{1..6}
for host in h{1..6}; do on $host 'dpkg -i /debs/new.deb' > /dev/null; done
follow_readme
on h6 'cp /etc/passwd /mnt; cairn cat /passwd | cmp - /etc/passwd'
eventually h5 'cairn status'
