# A swarm that is made, changed, and left as it is. All in one run, because Ansible packs its modules
# again for each.
- import_playbook: site.yaml
  vars: { revision: 1 }
- import_playbook: site.yaml
  vars: { revision: 2 }
- import_playbook: site.yaml
  vars: { revision: 2 }
