<?xml version="1.0" encoding="UTF-8"?>
<!-- For ds.xml: the profile "relaxed" drops the rule "private", and a rule that no longer exists. -->
<xccdf:Tailoring xmlns:xccdf="http://checklists.nist.gov/xccdf/1.2" id="xccdf_test_tailoring_a">
  <xccdf:benchmark href="ds.xml"/>
  <xccdf:version time="2026-01-01T00:00:00">1</xccdf:version>
  <xccdf:Profile id="xccdf_test_profile_relaxed" extends="xccdf_test_profile_Base">
    <xccdf:title>Relaxed</xccdf:title>
    <xccdf:select idref="xccdf_test_rule_exists" selected="true"/>
    <xccdf:select idref="xccdf_test_rule_private" selected="false"/>
    <xccdf:select idref="xccdf_test_rule_retired" selected="false"/>
  </xccdf:Profile>
</xccdf:Tailoring>
