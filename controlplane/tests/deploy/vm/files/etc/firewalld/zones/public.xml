<zone>
  <service name="ssh"/>
  <rule family="ipv4"><source address="10.80.0.0/29"/><port port="8080" protocol="tcp"/><accept/></rule>
  <rule family="ipv6"><source address="fd80::/125"/><port port="8080" protocol="tcp"/><accept/></rule>
</zone>
